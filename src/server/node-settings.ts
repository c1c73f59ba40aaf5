import { assert } from '../base/errors.ts';
import type { Config } from '../config/config.ts';
import { defaultMemoryBytesMax } from '../node/memory.ts';
import type { NodeOptions } from '../node/node.ts';
import { expandFlags } from '../partition/key-events.ts';

type NodeSettings = Pick<
  NodeOptions,
  | 'dataFolder'
  | 'partitionCount'
  | 'leaseGuardPercent'
  | 'ttlMsMax'
  | 'memoryBytesMax'
  | 'fsyncMode'
  | 'tokensAbove'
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
  };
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
