import type { ByteString } from '../../src/base/byte-string.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import type { KeyContext, ServerPort } from '../../src/commands/context.ts';
import type { ReadyScript } from '../../src/commands/scripting/script-sources.ts';
import { runOverKeyspace } from '../../src/commands/scripting/scripts.ts';
import { Users } from '../../src/commands/users/users.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import type { Effect } from '../../src/keyspace/effect.ts';
import type { KeyCounts } from '../../src/keyspace/key-counts.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { type Lease, NEVER } from '../../src/keyspace/lease.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import type { Reply } from '../../src/resp/reply.ts';
import type { KnownScript } from '../../src/script/known-scripts.ts';
import { compileScript } from '../../src/script/script.ts';
import { callerWith } from '../caller.ts';
import { CommandLog } from '../commands/command-log.ts';
import { OnePartition } from '../commands/one-partition.ts';
import { sha1Hex, sha256Hex } from '../harness/request.ts';
import { putElements } from '../keyspace/collections/put-elements.ts';
import { timeLimitOf } from '../time-limit.ts';

export interface StateLease {
  readonly db: number;
  readonly key: ByteString;
  readonly value: ByteString;
  /** The time to live in ms, or 0 for none. The script runs 50 ms later. */
  readonly ttl: number;
  /** Whether the key holds a hash. Its encoding has the same bytes as the owner of a lock. */
  readonly isHash?: boolean;
}

/** The state before a script runs. */
export interface State {
  readonly committed: readonly StateLease[];
  /** Leases that were written in the same turn as the script. */
  readonly executed: readonly StateLease[];
  readonly leaseGuardPercent: number;
  /** How far the keyspace's `horizonMs` lags behind its clock. */
  readonly lagMs: number;
  readonly db: number;
}

export interface Call {
  readonly keys: readonly ByteString[];
  readonly argv: readonly ByteString[];
  readonly readOnly?: boolean;
}

export interface Outcome {
  readonly reply: Reply;
  /** All effects of the turn, including those that created the leases in `executed`. */
  readonly effects: readonly Effect[];
  readonly effectBytes: number;
  readonly lastToken: number;
  readonly counts: KeyCounts;
  readonly leases: readonly Lease[];
  /** The commands reported to the observer. */
  readonly calls: readonly string[];
}

interface Options {
  readonly findKnown?: (sha1: ByteString) => KnownScript | undefined;
  readonly owns?: KeyContext['owns'];
}

const commands = createCommandTable(allCommands);
const { session } = new OnePartition();
export const log = new CommandLog();
const readyBySource = new Map<ByteString, ReadyScript>();
const elapsedMs = 50;

export function readyOf(source: ByteString): ReadyScript {
  const known = readyBySource.get(source);
  if (known !== undefined) return known;
  const script = compileScript(source, timeLimitOf());
  if (script.kind === 'error') throw new Error(script.text);
  const sha1 = sha1Hex(source);
  const ready = { sha1, script };
  readyBySource.set(source, ready);
  return ready;
}

/** Runs a script on a new keyspace and returns its reply and all changes. */
export function outcomeOf(
  source: ByteString,
  state: State,
  { keys, argv, readOnly = false }: Call,
  { findKnown, owns = () => true }: Options = {},
): Outcome {
  const keyspace = keyspaceOf(state);
  const context = contextOf(keyspace, state.db, owns);
  log.lines.length = 0;
  const call = { request: ['eval', source], keys, argv, readOnly };
  const reply = runOverKeyspace(context, readyOf(source), call, findKnown);
  const leases = [0, 1, 15].flatMap((db) => [...keyspace.leases(db)]);
  return {
    reply,
    effects: keyspace.effects,
    effectBytes: keyspace.effectBytes,
    lastToken: keyspace.lastToken,
    counts: keyspace.counts,
    calls: [...log.lines].sort(),
    leases: leases.sort((one, other) => one.db - other.db || (one.key < other.key ? -1 : 1)),
  };
}

export function contextOf(keyspace: Keyspace, db: number, owns: KeyContext['owns']): KeyContext {
  return {
    keyspace,
    meta: keyspace,
    db,
    wallMs: 1_700_000_000_000,
    within: 'nothing',
    owns,
    waitersOf: () => [],
    isPollersTurn: () => false,
    waiting: { count: 0, longestMs: 0 },
    lags: new Map(),
    term: 1,
    waitedKeys: () => [],
    caller: session,
    hasWaited: false,
    server,
    commands,
    meter: server.timeLimit,
  };
}

function keyspaceOf(state: State): Keyspace {
  const { leaseGuardPercent, lagMs } = state;
  const keyspace = new Keyspace(new CommittedState(16), { leaseGuardPercent });
  keyspace.setTime({ nowMs: 1000, horizonMs: 1000 });
  keyspace.enter(callerWith(), 'first');
  putAll(keyspace, state.committed);
  keyspace.seal(1);
  keyspace.commit(1, 1000);
  const nowMs = 1000 + elapsedMs;
  keyspace.setTime({ nowMs, horizonMs: nowMs - lagMs });
  keyspace.enter(callerWith(), 'second');
  putAll(keyspace, state.executed);
  return keyspace;
}

function putAll(keyspace: Keyspace, leases: readonly StateLease[]): void {
  for (const { db, key, value, ttl, isHash = false } of leases) {
    const expiresAtMs = ttl === 0 ? NEVER : keyspace.nowMs + ttl;
    if (isHash) {
      keyspace.delete(db, key);
      keyspace.setExpiry(putElements(keyspace, [db, key], 'hash', value), expiresAtMs);
    } else {
      keyspace.put(db, key, value, expiresAtMs);
    }
  }
}

const server: ServerPort = {
  redisVersion: '7.0.15',
  timeLimit: timeLimitOf(),
  wallMicros: () => 0,
  sha1Hex,
  observer: log,
  randomSeed: () => 0,
  log: () => {},
  config: {
    match: () => [],
    set: () => undefined,
    rewrite: () => undefined,
    resetStatistics: () => {},
  },
  info: () => '',
  users: new Users({ sha256Hex }),
  sessions: { find: () => undefined, all: () => [] },
  subscriptions: {
    nameBytes: () => 0,
    heldBytes: () => 0,
    subscribe: () => {},
    unsubscribe: () => {},
    subscribePattern: () => {},
    unsubscribePattern: () => {},
    channels: () => [],
    subscriberCount: () => 0,
    patternCount: () => 0,
    receiverCount: () => 0,
  },
  tracking: {
    setMode: () => {},
    addReads: () => {},
    clientCount: 0,
    keyCount: 0,
    itemCount: 0,
    prefixCount: 0,
  },
  slowlog: { entries: () => [], length: 0, reset: () => {} },
  shutdown: () => {},
};
