import type { Logger } from 'pino';
import { byteStringOfText } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import { decodeText, escapeInvisible } from '../base/lossless-text.ts';
import type { SettingValues, SharedSettings } from '../cluster/member-settings.ts';
import { sharedSettingNames } from '../commands/server/cluster-view.ts';
import type { Config } from '../config/config.ts';
import { splitPatterns } from '../config/key-patterns.ts';
import { defaultMemoryBytesMax } from '../node/memory.ts';
import type { NodeOptions } from '../node/node.ts';
import { expandFlags } from '../partition/key-event-flags.ts';

type NodeSettings = Pick<
  NodeOptions,
  | 'dataFolder'
  | 'partitionCount'
  | 'leaseGuardPercent'
  | 'ttlMsMax'
  | 'memoryBytesMax'
  | 'fsyncMode'
  | 'tokensAbove'
  | 'tokensFollowClock'
>;

/** Returns the options of a node that follow from the settings. Functions see CONFIG SET. */
export function nodeSettingsOf(config: Config): NodeSettings {
  return {
    dataFolder: config.text('dir'),
    partitionCount: config.number('partitions'),
    leaseGuardPercent: leaseGuardOf(config.text('lease-guard')),
    ttlMsMax: ttlMsMaxOf(config),
    memoryBytesMax: memoryLimitOf(config),
    fsyncMode: fsyncModeOf(config),
    tokensAbove: config.number('tokens-above'),
    tokensFollowClock: config.text('tokens-above') !== '0',
  };
}

/** Returns the settings that the nodes of a cluster compare, and change together. */
export function sharedSettingsOf(config: Config, log: Logger): SharedSettings {
  let values: SettingValues = new Map();
  for (const name of sharedSettingNames) {
    config.onChange(name, () => {
      // A library may set the same value on every new connection.
      const value = byteStringOfText(comparableText(config, name));
      if (values.get(name) !== value) values = new Map(values).set(name, value);
    });
  }
  return {
    read: () => values,
    adopt: (changes, peer) => {
      const pairs = [...changes].filter(([name]) => values.has(name));
      const settings = pairs.map(([name]) => name).join(',');
      const before = values;
      const refusal = config.set(pairs);
      if (refusal !== undefined) {
        const reason = escapeInvisible(decodeText(refusal.text));
        log.warn({ peer, settings }, `can't apply CONFIG SET of a peer: ${reason}`);
      } else if (values !== before) {
        log.info({ peer, settings }, 'applied CONFIG SET of a peer');
      }
    },
  };
}

/** Ignores the order of lists, and the spelling of a percentage. */
function comparableText(config: Config, name: (typeof sharedSettingNames)[number]): string {
  if (name === 'max-ttl' || name === 'command-time-limit') return String(config.number(name));
  const text = config.text(name);
  if (name === 'preferred-leaders') return [...new Set(text.split(/, ?/))].sort().join();
  if (name === 'lease-guard') return String(leaseGuardOf(text));
  return [...new Set(splitPatterns(text))].sort().join(' ');
}

/** If `maxmemory` is 0, replaces it with the actual limit, which CONFIG GET then shows. */
function memoryLimitOf(config: Config): () => number {
  let bytesMax = 0;
  config.onChange('maxmemory', () => {
    if (config.number('maxmemory') === 0) config.resolve('maxmemory', defaultMemoryBytesMax());
    bytesMax = config.number('maxmemory');
  });
  return () => bytesMax;
}

/** Caches the number, because every lock command needs it. */
function ttlMsMaxOf(config: Config): () => number {
  let ttlMsMax = 0;
  config.onChange('max-ttl', () => {
    ttlMsMax = 1_000 * config.number('max-ttl');
  });
  return () => ttlMsMax;
}

/** Caches the expanded flags, because they are read for every effect. */
export function keyEventFlagsOf(config: Config): () => string {
  let flags = '';
  config.onChange('notify-keyspace-events', () => {
    flags = expandFlags(config.text('notify-keyspace-events'));
  });
  return () => flags;
}

const fsyncModes = ['auto', 'on-loop', 'asynchronous'] as const;

function fsyncModeOf(config: Config): (typeof fsyncModes)[number] {
  const mode = fsyncModes.find((each) => each === config.text('fsync'));
  assert(mode !== undefined, 'the settings table allows only known fsync modes');
  return mode;
}

function leaseGuardOf(text: string): number | 'auto' {
  return text === 'auto' ? text : Number(text);
}
