/*
 * The interface through which the shared contract tests lock libraries. Each library has an
 * adapter, which only calls the library: it never retries or corrects anything.
 */

export interface Endpoint {
  readonly host: string;
  readonly port: number;
  /** The database number; 0 by default. */
  readonly db?: number;
  /** How long a Redlock library waits for this server's reply, if it has such an option. */
  readonly timeoutMs?: number;
  /** The name for `CLIENT SETNAME`. Only the clients that test the doctor's findings use it. */
  readonly clientName?: string;
}

export interface LockClient {
  readonly name: string;
  readonly version: string;
  /** The protocol version that the library uses by default. */
  readonly protocol: 2 | 3;
  /** Set if the library extends its locks automatically, and the caller can't extend them. */
  readonly extendsAutomatically?: boolean;
  /** Set if the library can't extend a lock at all. */
  readonly lacksExtension?: boolean;
  /** Set if its locks never expire, which the doctor reports. */
  readonly lacksExpiry?: boolean;
  /** Set if the doctor can't recognize a late holder from the library's requests. */
  readonly hidesLateHolder?: boolean;
  /**
   * Set if the library reloads the slot map of a cluster only after a MOVED error, so that it can't
   * recover if the leader of all partitions crashes.
   */
  readonly keepsSlotMap?: boolean;
  /** See `ListingOptions`. */
  readonly hasRacingThreads?: boolean;
  /** Returns the key that stores a lock, if it differs from the lock's name. */
  storedKey?(name: string): string;
  /**
   * Opens a connection or a pool, as an application would.
   *
   * @param others additional servers, for Redlock libraries that request a lock from each server
   */
  open(endpoint: Endpoint, ...others: readonly Endpoint[]): Promise<LockSession>;
}

export interface LockSession {
  /** Tries once. Returns undefined if the lock is held. */
  tryAcquire(name: string, ttlMs: number): Promise<HeldLock | undefined>;
  /** Tries once to acquire all of the locks, if the library can do that. */
  tryAcquireAll?(names: readonly string[], ttlMs: number): Promise<HeldLock | undefined>;
  /** Waits for the lock with the library's own mechanism. Rejects after `waitMs`. */
  acquire(name: string, options: WaitOptions): Promise<HeldLock>;
  /** Draws from pottery's `NextID`. Returns undefined if it gets no majority. */
  nextId?(name: string): Promise<number | undefined>;
  /** Waits for the requests in flight, if the library returns once a majority has replied. */
  settle?(): Promise<void>;
  close(): Promise<void>;
}

export interface WaitOptions {
  readonly ttlMs: number;
  readonly waitMs: number;
  /** Only for Redisson's read-write lock. The default is `write`. */
  readonly mode?: LockMode;
}

export interface HeldLock {
  /** Returns false if the lock was lost. */
  extend(ttlMs: number): Promise<boolean>;
  /** Returns false if the lock was lost, or undefined if the library doesn't report it. */
  release(): Promise<boolean | undefined>;
  /**
   * Asks the first server for the token, with the line that docs/reference/libraries.md gives for
   * a Redlock library. Returns undefined if the lock was lost.
   */
  readToken?(): Promise<number | undefined>;
  /** Promotes a reader or demotes a writer, if the library can. Returns false if it is refused. */
  convert?(mode: LockMode): Promise<boolean>;
}

export type LockMode = 'read' | 'write';

/** The polling interval, if the library has such an option. */
export const pollMs = 10;

/** Returns how many attempts fit into `waitMs`, for libraries that limit the number of attempts. */
export function triesWithin(waitMs: number): number {
  return Math.ceil(waitMs / pollMs);
}

/** Returns whether the library refused the lock. Rethrows all other errors. */
export async function refusedBy(
  isRefusal: (error: unknown) => boolean,
  attempt: () => Promise<unknown>,
): Promise<boolean> {
  try {
    await attempt();
    return false;
  } catch (error) {
    if (isRefusal(error)) {
      return true;
    }
    throw error;
  }
}

/** Returns undefined if the library refused the lock. Rethrows all other errors. */
export async function acquireOnce(
  isRefusal: (error: unknown) => boolean,
  acquire: () => Promise<HeldLock>,
): Promise<HeldLock | undefined> {
  let held: HeldLock | undefined;
  await refusedBy(isRefusal, async () => {
    held = await acquire();
  });
  return held;
}
