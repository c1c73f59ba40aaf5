import type { Prng } from '../../harness/prng.ts';

/** How KLOCK shares a lock, if the client doesn't want it for itself. */
export type Sharing = 'SHARED' | 'LIMIT';

/** The number of clients that may hold a lock acquired with LIMIT. */
export const permitCount = 2;

/** An operation of a simulated client. Every acquisition has a unique owner. */
export type Operation =
  | {
      readonly kind: 'acquire';
      readonly key: string;
      readonly owner: string;
      readonly ttlMs: number;
      /** How long KLOCK waits for the lock. Other commands don't wait. */
      readonly waitMs?: number;
      readonly sharing?: Sharing | undefined;
      readonly isEphemeral?: boolean;
    }
  | {
      readonly kind: 'extend';
      readonly key: string;
      readonly owner: string;
      readonly ttlMs: number;
      readonly sharing?: Sharing | undefined;
      readonly isEphemeral?: boolean;
    }
  | { readonly kind: 'release'; readonly key: string; readonly owner: string }
  | { readonly kind: 'read'; readonly key: string };

/** The kind of commands used for an operation. */
export type Spelling = 'own' | 'redis' | 'script' | 'known-script';

export interface Request {
  readonly operation: Operation;
  readonly spelling: Spelling;
  readonly args: readonly string[];
}

/** Compare-and-delete and compare-and-pexpire, as used by lock libraries. */
export const releaseScript =
  "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) " +
  'else return 0 end';
const extendScript =
  "if redis.call('get', KEYS[1]) == ARGV[1] then " +
  "return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end";

export interface Scripts {
  readonly sha1Hex: (text: string) => string;
}

export function requestOf(operation: Operation, spelling: Spelling, scripts: Scripts): Request {
  return { operation, spelling, args: argsOf(operation, spelling, scripts) };
}

function argsOf(operation: Operation, spelling: Spelling, scripts: Scripts): readonly string[] {
  const { key } = operation;
  switch (operation.kind) {
    case 'acquire': {
      const { owner, ttlMs, waitMs = 0, sharing } = operation;
      if (spelling === 'own') {
        const wait = waitMs > 0 ? ['WAIT', `${waitMs}`] : [];
        return ['KLOCK', key, owner, `${ttlMs}`, ...modeOf(sharing), ...wait];
      }
      return ['SET', key, owner, 'NX', 'PX', `${ttlMs}`];
    }
    case 'extend': {
      const { owner, ttlMs } = operation;
      if (spelling === 'own') return ['KEXTEND', key, owner, `${ttlMs}`];
      return [...evalOf(extendScript, spelling, scripts), '1', key, owner, `${ttlMs}`];
    }
    case 'release':
      if (spelling === 'own') return ['KUNLOCK', key, operation.owner];
      return [...evalOf(releaseScript, spelling, scripts), '1', key, operation.owner];
    case 'read':
      if (spelling === 'own') return ['KGET', key];
      return [spelling === 'redis' ? 'GET' : 'PTTL', key];
  }
}

/** Returns the words of a command up to its owner. */
export function commandFor(verb: 'LOCK' | 'UNLOCK', keys: readonly string[]): readonly string[] {
  return keys.length === 1 ? [`K${verb}`, ...keys] : [`KM${verb}`, `${keys.length}`, ...keys];
}

export function modeOf(sharing: Sharing | undefined): readonly string[] {
  return sharing === 'LIMIT' ? ['LIMIT', `${permitCount}`] : [sharing ?? []].flat();
}

function evalOf(script: string, spelling: Spelling, { sha1Hex }: Scripts): readonly string[] {
  return spelling === 'known-script' ? ['EVALSHA', sha1Hex(script)] : ['EVAL', script];
}

const spellings: readonly Spelling[] = ['own', 'own', 'redis', 'script', 'known-script'];

export function drawSpelling(prng: Prng): Spelling {
  return prng.pick(spellings);
}
