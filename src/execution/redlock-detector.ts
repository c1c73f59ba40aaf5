import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import type { SessionPort } from '../commands/context.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';

/** A command that returned nil or 0. */
interface RefusedRequest {
  /** The node that the client is connected to. */
  readonly nodeId: number;
  readonly session: Pick<SessionPort, 'peerAddress' | 'db'>;
  readonly commandName: ByteString;
  readonly args: readonly ByteString[];
}

interface Refusal {
  readonly owner: ByteString;
  readonly nodeId: number;
  readonly host: string;
  readonly atMs: number;
}

/**
 * Detects Redlock libraries that use several nodes of this cluster as if they were independent
 * servers. Such a library requests the same lock with the same owner from each node. The first
 * request succeeds, and the others are refused, although the lock already has the requested owner.
 *
 * Other clients hardly ever cause two such refusals on different nodes. After a lost reply, a
 * client may repeat its request on another node, but then only that node refuses it. Workers that
 * use the same value, such as `locked` or the ID of a job, are ignored if the value is short or if
 * they run on different machines.
 */
export class RedlockDetector {
  /** The last such refusal for each lock. */
  readonly #refusals = new RecentMap<ByteString, Refusal>(limits.refusedLockCountMax);

  /**
   * Called with each command that returned nil or 0. Returns the key of the lock if such a library
   * sent it.
   */
  findLock(
    keyspace: Keyspace,
    { nodeId, session, commandName, args }: RefusedRequest,
  ): ByteString | undefined {
    const keyAt = keyPositions.get(commandName);
    if (keyAt === undefined) return undefined;
    const key = args[keyAt] ?? '';
    // The script of `@sesamecare-oss/redlock` selects a database, by default 0.
    const lease = keyspace.peek(session.db, key) ?? keyspace.peek(0, key);
    if (lease === undefined || !args.includes(lease.value, keyAt + 1)) return undefined;
    const owner = lease.value;
    if (owner.length < ownerBytesMin || key.length + owner.length > limits.lockBytesMax) {
      return undefined;
    }
    const atMs = keyspace.nowMs;
    const name = `${lease.db} ${key}`;
    const host = session.peerAddress.replace(/:[0-9]+$/, '');
    const last = this.#refusals.find(name);
    this.#refusals.set(name, { owner, nodeId, host, atMs }, 1);
    if (last === undefined || last.owner !== owner || last.nodeId === nodeId) return undefined;
    return last.host === host && atMs - last.atMs <= sameAttemptMs ? key : undefined;
  }
}

/** The position of the first key in the commands with which Redlock libraries acquire locks. */
const keyPositions: ReadonlyMap<ByteString, number> = new Map([
  ['set', 1],
  ['eval', 3],
  ['evalsha', 3],
]);

/** The shortest random owner that a common library creates (`uniqid` in PHP) has 13 bytes. */
const ownerBytesMin = 13;

/** A library sends the requests of one attempt at the same time, or one right after the other. */
const sameAttemptMs = 1_000;
