import { assertNever } from '../../src/base/errors.ts';
import { wakeMark } from '../../src/base/wake-channel.ts';
import { enterScript, leaveScript, loadRedlockScripts } from '../comparison/scripts.ts';
import { releaseScript, sha1Hex } from '../harness/request.ts';

/* The requests with which libraries acquire and release a free lock, for benchmark and budget. */

export type PairName = 'set' | 'klock' | 'queue' | 'redlock' | 'redisson';

export interface Pair {
  /** The scripts to load first. */
  readonly scripts: readonly string[];
  /** The first step acquires the lock, and the others release it. */
  readonly steps: readonly Step[];
}

export interface Step {
  readonly argsOf: (hold: HoldNames) => readonly string[];
  /** Matches the only line of a successful reply. */
  readonly expected: RegExp;
}

export interface HoldNames {
  readonly key: string;
  /** Unique to this hold. */
  readonly owner: string;
  /** The same for all holds of a client. */
  readonly thread: string;
}

const ttlMs = '30000';
const channel = `${wakeMark}0f8fad5b-d9cb-469f-a165-70867728950e`;
const lastToken = '99999999999999';
const one = /^:1$/;

export function pairOf(name: PairName): Pair {
  switch (name) {
    case 'set':
      return setPair();
    case 'klock':
      return klockPair;
    case 'queue':
      return queuePair;
    case 'redlock':
      return redlockPair();
    case 'redisson':
      return redissonPair();
    default:
      return assertNever(name);
  }
}

function setPair(): Pair {
  const release = sha1Hex(releaseScript);
  return {
    scripts: [releaseScript],
    steps: [
      { argsOf: ({ key, owner }) => ['SET', key, owner, 'NX', 'PX', ttlMs], expected: /^\+OK$/ },
      { argsOf: ({ key, owner }) => ['EVALSHA', release, '1', key, owner], expected: one },
    ],
  };
}

const klockPair: Pair = {
  scripts: [],
  steps: [
    { argsOf: ({ key, owner }) => ['KLOCK', key, owner, ttlMs], expected: /^:[1-9]/ },
    { argsOf: ({ key, owner }) => ['KUNLOCK', key, owner], expected: one },
  ],
};

/**
 * The requests are prepared before their tokens are known. A larger token releases the lease at the
 * same cost, but replies 0.
 */
const queuePair: Pair = {
  scripts: [],
  steps: [
    {
      argsOf: ({ key, owner }) => ['KLOCK', key, owner, ttlMs, 'QUEUE', '0', 'NOTIFY', channel],
      expected: /^:[1-9]/,
    },
    { argsOf: ({ key, owner }) => ['KUNLOCK', key, owner, 'FINAL', lastToken], expected: /^:0$/ },
  ],
};

function redlockPair(): Pair {
  const { five } = loadRedlockScripts();
  const acquire = sha1Hex(five.acquire);
  const release = sha1Hex(five.release);
  return {
    scripts: [five.acquire, five.release],
    steps: [
      { argsOf: ({ key, owner }) => ['EVALSHA', acquire, '1', key, owner, ttlMs], expected: one },
      { argsOf: ({ key, owner }) => ['EVALSHA', release, '1', key, owner], expected: one },
    ],
  };
}

/** A release stores its result in a latch for retries. A third request deletes the latch. */
function redissonPair(): Pair {
  const enter = sha1Hex(enterScript);
  const leave = sha1Hex(leaveScript);
  const latchOf = ({ key, owner }: HoldNames): string => `redisson_unlock_latch:{${key}}:${owner}`;
  const releaseOf = (hold: HoldNames): readonly string[] => {
    const keys = [hold.key, `redisson_lock__channel:{${hold.key}}`, latchOf(hold)];
    return ['EVALSHA', leave, '3', ...keys, '0', ttlMs, hold.thread, 'PUBLISH', '13500'];
  };
  return {
    scripts: [enterScript, leaveScript],
    steps: [
      {
        argsOf: ({ key, thread }) => ['EVALSHA', enter, '1', key, ttlMs, thread],
        expected: /^\$-1$/,
      },
      { argsOf: releaseOf, expected: one },
      { argsOf: (hold) => ['DEL', latchOf(hold)], expected: one },
    ],
  };
}
