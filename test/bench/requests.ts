import { releaseScript, requestOf, sha1Hex } from '../harness/request.ts';

/**
 * Equivalent to the release script of lock libraries, which Fencepost recognizes and runs as native
 * code (`src/script/known-scripts.ts`). This variant isn't recognized, so the Lua interpreter runs
 * it.
 */
export const customScript = `
local owner = redis.call('GET', KEYS[1])
if owner == ARGV[1] then
  return redis.call('DEL', KEYS[1])
end
return 0`;

export const releaseSha1 = sha1Hex(releaseScript);
export const customSha1 = sha1Hex(customScript);

const ttlMs = '30000';

/**
 * How a client acquires and releases a lock: as lock libraries do, with a custom release script, or
 * with Fencepost's own commands, either durable or ephemeral.
 */
export type Dialect = 'set' | 'custom' | 'klock' | 'ephemeral';

/** The expected reply to a command. */
export const expectations = {
  /** `+OK`: SET acquired the lock. */
  ok: 0,
  /** `:1`: the lock was released. */
  one: 1,
  /** `:n`: the fencing token. */
  token: 2,
} as const;

/**
 * Requests that are sent in one write, and their expected replies. The bytes are built once; before
 * each use, the counters in the keys and owners are incremented in place.
 */
export interface Batch {
  readonly bytes: Buffer;
  readonly expected: Uint8Array;
  /** For each counter, the offset just past its last digit. */
  readonly counterEnds: Uint32Array;
}

/** Each connection uses 1,000 different keys. */
const keyDigits = 3;
const ownerDigits = 10;

/**
 * Marks where a counter goes, until its offset is known. This byte occurs nowhere else in a
 * request.
 */
const ownerCounter = '\u0001'.repeat(ownerDigits);
const keyCounter = '\u0001'.repeat(keyDigits);

/** Returns the batches that a connection sends in turn: one acquires a lock, one releases it. */
export function batchesOf(dialect: Dialect, connection: number): readonly Batch[] {
  return pairOf(dialect, connection).map((request) => batchOf([request]));
}

/** Increments all counters of the batch. They wrap around to zero. */
export function advance({ bytes, counterEnds }: Batch): void {
  for (const end of counterEnds) {
    let at = end - 1;
    while (bytes[at] === nine) {
      bytes[at] = zero;
      at -= 1;
    }
    const digit = bytes[at] ?? 0;
    if (digit >= zero && digit < nine) bytes[at] = digit + 1;
  }
}

interface Request {
  readonly text: string;
  readonly expected: number;
}

/** Returns the hash tag for the keys of a connection. */
export function laneOf(connection: number): string {
  return `${String(connection).padStart(4, '0')}-00`;
}

function pairOf(dialect: Dialect, connection: number): readonly Request[] {
  const lane = laneOf(connection);
  const key = `bench:{${lane}}:${keyCounter}`;
  const owner = `owner-${lane}-${ownerCounter}`;
  if (dialect === 'klock' || dialect === 'ephemeral') {
    const { token, one } = expectations;
    const options = dialect === 'klock' ? [] : ['EPHEMERAL'];
    return [
      { text: requestOf(['KLOCK', key, owner, ttlMs, ...options]), expected: token },
      { text: requestOf(['KUNLOCK', key, owner, ...options]), expected: one },
    ];
  }
  const acquire = requestOf(['SET', key, owner, 'NX', 'PX', ttlMs]);
  const sha1 = dialect === 'custom' ? customSha1 : releaseSha1;
  const release = requestOf(['EVALSHA', sha1, '1', key, owner]);
  return [
    { text: acquire, expected: expectations.ok },
    { text: release, expected: expectations.one },
  ];
}

function batchOf(requests: readonly Request[]): Batch {
  const text = requests.map((request) => request.text).join('');
  const counterEnds: number[] = [];
  for (let at = 0; at < text.length; at += 1) {
    if (text[at] === '\u0001' && text[at + 1] !== '\u0001') counterEnds.push(at + 1);
  }
  return {
    bytes: Buffer.from(text.replaceAll('\u0001', '0'), 'latin1'),
    expected: Uint8Array.from(requests, ({ expected }) => expected),
    counterEnds: Uint32Array.from(counterEnds),
  };
}

const zero = 0x30;
const nine = 0x39;
