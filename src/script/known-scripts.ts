import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { integer, OK, ONE, type Reply, ZERO } from '../resp/reply.ts';

/**
 * A script that a lock library sends, with a native implementation. The native version has the same
 * replies and effects as the interpreted script, but is faster.
 */
export interface KnownScript {
  /** The library that sends it. */
  readonly name: string;
  /**
   * The SHA-1 of its source in lowercase hex. The tests find the source in the library's package.
   */
  readonly sha1: ByteString;
  /** Returns undefined, without any effect, if the interpreter must handle the call. */
  readonly run: NativeScript;
}

/** Returns the known script with this SHA-1, given in lowercase hex. */
export function findKnownScript(sha1: ByteString): KnownScript | undefined {
  return bySha1.get(sha1);
}

/**
 * A native implementation of a lock script. It reads the same keys in the same order as the script,
 * and leaves the same effects. For unusual arguments, it returns undefined before it reads
 * anything. The interpreter then runs the script and reports any errors.
 */
export type NativeScript = (
  keyspace: Keyspace,
  db: number,
  keys: readonly ByteString[],
  argv: readonly ByteString[],
  calls: CallCounter,
) => Reply | undefined;

/** The commands that the scripts call. A user needs the permission for all of them. */
export const replacedCommands = ['del', 'exists', 'get', 'pexpire', 'select', 'set'] as const;

/** Counts the commands that the script would have called, for INFO. */
export interface CallCounter {
  commandReplaced(name: (typeof replacedCommands)[number]): void;
}

/**
 * Higher than any lock needs. Within these limits, the script can't exceed a limit of the
 * interpreter.
 */
const keyCountMax = 64;

const ownerBytesMax = 64 * 1024;

/** Numbers with up to 15 digits are exact in a double, and valid as expiry times. */
const timeDigitsMax = 15;

/** KEYS: lock. ARGV: owner. Releases the lock if the owner holds it. */
export const compareAndDelete: NativeScript = (keyspace, db, keys, argv, calls) => {
  const key = keys[0];
  const owner = argv[0];
  if (key === undefined || owner === undefined || keys.length !== 1 || argv.length !== 1) {
    return undefined;
  }
  if (!areShort(keys) || keyspace.holdsCollection(db, key)) return undefined;
  calls.commandReplaced('get');
  if (keyspace.read(db, key)?.value !== owner) return ZERO;
  calls.commandReplaced('del');
  keyspace.delete(db, key);
  return ONE;
};

/** KEYS: lock. ARGV: owner, ms. Sets the lock's expiry if the owner holds it. */
const compareAndPexpire: NativeScript = (keyspace, db, keys, argv, calls) => {
  const key = keys[0];
  const owner = argv[0];
  const time = argv[1];
  if (key === undefined || owner === undefined || time === undefined) return undefined;
  if (keys.length !== 1 || argv.length !== 2 || !areShort(keys)) return undefined;
  const ms = findTtlMs(keyspace, time);
  if (ms === undefined || keyspace.holdsCollection(db, key)) return undefined;
  calls.commandReplaced('get');
  const lease = keyspace.read(db, key);
  if (lease?.value !== owner) return ZERO;
  calls.commandReplaced('pexpire');
  keyspace.setExpiry(lease, keyspace.nowMs + ms);
  return ONE;
};

/** KEYS: lock, ms, owner. Sets the lock again, with a new expiry, if the owner holds it. */
const compareAndSetByKeys: NativeScript = (keyspace, db, keys, argv, calls) => {
  const [key, time, owner] = keys;
  if (key === undefined || time === undefined || owner === undefined) return undefined;
  if (keys.length !== 3 || argv.length !== 0 || !areShort(keys)) return undefined;
  const ms = findTtlMs(keyspace, time);
  if (ms === undefined || keyspace.holdsCollection(db, key)) return undefined;
  calls.commandReplaced('get');
  if (keyspace.read(db, key)?.value !== owner) return ZERO;
  calls.commandReplaced('set');
  keyspace.put(db, key, owner, keyspace.nowMs + ms);
  return OK;
};

/** KEYS: locks. ARGV: owner, ms. Acquires all locks if all of them are free. */
const acquireAll: NativeScript = (keyspace, db, keys, argv, calls) => {
  const grant = readAcquisition(keyspace, keys, argv);
  if (grant === undefined) return undefined;
  for (const key of keys) {
    calls.commandReplaced('exists');
    const lease = keyspace.read(db, key);
    if (lease !== undefined) {
      keyspace.countRefusal(lease);
      return ZERO;
    }
    keyspace.noteMiss(key);
  }
  return putAll(keyspace, db, keys, grant, calls);
};

/**
 * KEYS: locks. ARGV: owner, ms. Sets all locks again, with a new expiry, if the owner holds them
 * all.
 */
const extendAll: NativeScript = (keyspace, db, keys, argv, calls) => {
  const grant = readAcquisition(keyspace, keys, argv);
  if (grant === undefined || anyHoldsCollection(keyspace, db, keys)) return undefined;
  for (const key of keys) {
    calls.commandReplaced('get');
    if (keyspace.read(db, key)?.value !== grant.owner) return ZERO;
  }
  return putAll(keyspace, db, keys, grant, calls);
};

/** KEYS: locks. ARGV: owner. Releases the locks that the owner holds, and returns their number. */
const releaseAll: NativeScript = (keyspace, db, keys, argv, calls) => {
  const owner = argv[0];
  if (owner === undefined || argv.length !== 1 || !isOrdinary(keys)) return undefined;
  if (anyHoldsCollection(keyspace, db, keys)) return undefined;
  let count = 0;
  for (const key of keys) {
    calls.commandReplaced('get');
    const lease = keyspace.read(db, key);
    if (lease?.value !== owner) continue;
    calls.commandReplaced('del');
    keyspace.delete(db, key, lease);
    count += 1;
  }
  return integer(count);
};

const databasePattern = /^(?:0|[1-9]\d?)$/;

/** Runs a script that first selects the database given by the first argument. */
function selectingDatabase(run: NativeScript): NativeScript {
  return (keyspace, _db, keys, argv, calls) => {
    const [index = ''] = argv;
    if (!databasePattern.test(index) || Number(index) >= limits.databaseCount) return undefined;
    const reply = run(keyspace, Number(index), keys, argv.slice(1), calls);
    if (reply !== undefined) calls.commandReplaced('select');
    return reply;
  };
}

interface Acquisition {
  readonly owner: ByteString;
  readonly ms: number;
}

function readAcquisition(
  keyspace: Keyspace,
  keys: readonly ByteString[],
  argv: readonly ByteString[],
): Acquisition | undefined {
  const [owner, time] = argv;
  if (owner === undefined || time === undefined || argv.length !== 2) return undefined;
  if (!isOrdinary(keys) || owner.length > ownerBytesMax) return undefined;
  const ms = findTtlMs(keyspace, time);
  return ms === undefined ? undefined : { owner, ms };
}

/** Sets a key twice if it is listed twice, as the script does. */
function putAll(
  keyspace: Keyspace,
  db: number,
  keys: readonly ByteString[],
  { owner, ms }: Acquisition,
  calls: CallCounter,
): Reply {
  const expiresAtMs = keyspace.nowMs + ms;
  for (const key of keys) {
    calls.commandReplaced('set');
    keyspace.put(db, key, owner, expiresAtMs);
  }
  return integer(keys.length);
}

function isOrdinary(keys: readonly ByteString[]): boolean {
  return keys.length > 0 && keys.length <= keyCountMax && areShort(keys);
}

/**
 * If a key is too long, the interpreter must run the script, so that the command's error is
 * returned.
 */
function areShort(keys: readonly ByteString[]): boolean {
  for (const key of keys) if (key.length > limits.keyBytesMax) return false;
  return true;
}

/** GET fails for a key that holds a collection, and the interpreter reports the error. */
function anyHoldsCollection(keyspace: Keyspace, db: number, keys: readonly ByteString[]): boolean {
  return keys.some((key) => keyspace.holdsCollection(db, key));
}

const ZERO_CODE = 48;
const NINE_CODE = 57;

/** Parses a time to live. Returns undefined if the interpreter has to return an error. */
function findTtlMs({ ttlMsMax }: Keyspace, text: ByteString): number | undefined {
  const ms = positiveMs(text);
  return ms === undefined || ms > ttlMsMax ? undefined : ms;
}

/** Parses a positive integer without leading zeros. Returns undefined for anything else. */
function positiveMs(text: ByteString): number | undefined {
  if (text.length === 0 || text.length > timeDigitsMax) return undefined;
  if (text.charCodeAt(0) === ZERO_CODE) return undefined;
  let ms = 0;
  for (let at = 0; at < text.length; at += 1) {
    const code = text.charCodeAt(at);
    if (code < ZERO_CODE || code > NINE_CODE) return undefined;
    ms = ms * 10 + (code - ZERO_CODE);
  }
  return ms;
}

/** Version 4 releases after each failed attempt, and keeps its owner for the next one. */
export const redlock4Scripts: readonly KnownScript[] = [
  {
    name: 'redlock 4.2.0: lock',
    sha1: 'e5a322e2634ef59a516e8ea150cb085afafee684',
    run: acquireAll,
  },
  {
    name: 'redlock 4.2.0: extend',
    sha1: 'ce46f80993d5dac20dd066eb301a4e37994bdbed',
    run: extendAll,
  },
  {
    name: 'redlock 4.2.0: unlock',
    sha1: '0f0f23b9048b36752b5be114f357ba083449f908',
    run: releaseAll,
  },
];

export const redlock5Scripts: readonly KnownScript[] = [
  {
    name: 'redlock 5.0.0-beta.2: acquire',
    sha1: '96da70f7716f27d278a5218544df37fd8b0a5e4c',
    run: acquireAll,
  },
  {
    name: 'redlock 5.0.0-beta.2: extend',
    sha1: 'aed6f382e410db8ba7926d4e5e9aab410bf2a78a',
    run: extendAll,
  },
  {
    name: 'redlock 5.0.0-beta.2: release',
    sha1: 'e4612211c9f8f51c257e26e056b0a654b3187242',
    run: releaseAll,
  },
  {
    name: '@sesamecare-oss/redlock 1.4.0: acquire',
    sha1: '1b77b94aa78451d55dfa97e18819bfbfc596cb5b',
    run: selectingDatabase(acquireAll),
  },
  {
    name: '@sesamecare-oss/redlock 1.4.0: extend',
    sha1: '820e9778d2b6733e9ed771e4be90ae73a95a6f3b',
    run: selectingDatabase(extendAll),
  },
  {
    name: '@sesamecare-oss/redlock 1.4.0: release',
    sha1: 'df51f6837dcfe303d334e6abea9aeae192bab216',
    run: selectingDatabase(releaseAll),
  },
];

export const knownScripts: readonly KnownScript[] = [
  {
    name: 'one-line release script',
    sha1: 'b70c2384248f88e6b75b9f89241a180f856ad852',
    run: compareAndDelete,
  },
  {
    name: 'one-line release script, spaces after commas',
    sha1: 'cf0e94b2e9ffc7e04395cf88f7583fc309985910',
    run: compareAndDelete,
  },
  {
    name: 'one-line release script, single quotes',
    sha1: 'e9f69f2beb755be68b5e456ee2ce9aadfbc4ebf4',
    run: compareAndDelete,
  },
  {
    name: 'one-line release script, uppercase commands',
    sha1: '013976d92eab7585a652ddbf0f4ae3746f38b191',
    run: compareAndDelete,
  },
  {
    name: 'one-line extend script',
    sha1: '36e94d1c6e02fcefaa7ee5d79eee614dbac55f10',
    run: compareAndPexpire,
  },
  {
    name: 'one-line extend script, spaces after commas',
    sha1: 'a7aba3bc5d6e99b3003da8b9d80a63b9f4092ecf',
    run: compareAndPexpire,
  },
  {
    name: 'one-line extend script, single quotes',
    sha1: '9136fcf51831e5cf49f109b6e9c97d5b675280d6',
    run: compareAndPexpire,
  },
  {
    name: 'one-line extend script, uppercase commands',
    sha1: 'c50343e01dd9310b37fcced0dccd5ac1eecff492',
    run: compareAndPexpire,
  },
  {
    name: 'redis-semaphore 5.8.0: mutex release',
    sha1: '7157921a7cc7cfba979acf6d63f073151df17d12',
    run: compareAndDelete,
  },
  {
    name: 'redis-semaphore 5.8.0: mutex refresh',
    sha1: '594683e49a64ebaf975caf5f8079a1d097c438f1',
    run: compareAndPexpire,
  },
  {
    name: 'redlock-universal 0.8.5: release',
    sha1: 'fd83166fb3d7235e3ace652b700c9e217c1adc1f',
    run: compareAndDelete,
  },
  {
    name: 'redlock-universal 0.8.5: extend',
    sha1: 'e218d686a8f90368e5cd45074f06ce766cad9987',
    run: compareAndPexpire,
  },
  {
    name: 'node-redis-warlock 1.0.2: parityDel',
    sha1: '5cc368fb92acd8fee3a986dc8e971d6cf28c3b44',
    run: compareAndDelete,
  },
  {
    name: 'node-redis-warlock 1.0.2: parityRelock',
    sha1: '78d3bb55c589f1b2edf66f3527f5017f8dfcd6bb',
    run: compareAndSetByKeys,
  },
  {
    name: '@microfleet/ioredis-lock 6.0.1: delifequal',
    sha1: 'da225123b2af4a41136fdba7ffac1e045e344da1',
    run: compareAndDelete,
  },
  {
    name: '@microfleet/ioredis-lock 6.0.1: pexpireifequal',
    sha1: 'bf3108245472c550b02852e1e425128e5eb399c4',
    run: compareAndPexpire,
  },
  {
    name: 'redis-py 4.3.4 Lock: release',
    sha1: 'c3f8721cbb97f72bc19e972846bd7aaf91901658',
    run: compareAndDelete,
  },
  {
    name: 'redis-py 4.3.4 Lock: reacquire',
    sha1: '1cac51482acf5858da00f6d685d68f886cd6b6b2',
    run: compareAndPexpire,
  },
  ...redlock4Scripts,
  ...redlock5Scripts,
];

const bySha1 = new Map(knownScripts.map((script) => [script.sha1, script]));
