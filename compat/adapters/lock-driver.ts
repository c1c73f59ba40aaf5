import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import type { Endpoint, HeldLock, LockClient, LockMode, LockSession } from './lock-client.ts';

/*
 * Tests lock libraries in other languages. A driver program in that language reads requests from
 * standard input and writes replies to standard output, one JSON object per line. A request has an
 * `id`, a `call` and arguments. The reply has the same `id` and a `result` or an `error`. Requests
 * run concurrently.
 *
 *   call     arguments                      result
 *   open     host, port, db, others         the ID of the session
 *   acquire  session, name, ttlMs, waitMs   the ID of the lock, or null
 *   extend   lock, ttlMs                    whether the lock was still held
 *   release  lock                           the same, or null if the library doesn't report it
 *   token    lock                           the token, or null; only for Redlock libraries
 *   convert  lock, isShared                 whether the lock has the new mode; only for Symfony
 *   nextId   session, name                  the counter's next value, or null; only for pottery
 *   settle   session                        null, once no request is in flight; see `LockSession`
 *   close    session                        null
 *
 * `db` is a database number. `others` lists additional servers, each with `host`, `port` and `db`,
 * for Redlock libraries that request a lock from each server. Both are absent by default, and
 * so is `timeoutMs`, the time for which such a library waits for a reply from that server.
 * Some Java libraries also take a `clientName`, and `isShared` to acquire a read lock.
 *
 * Drivers of libraries that can send any command support more calls:
 *
 *   pipeline     session, commands           a list of replies
 *   transaction  session, watched, commands  the same, or null if a watched key has another value
 *   subscribe    session, name               null, once the server has confirmed the subscription
 *   receive      session, name               the next message of the channel
 */

export interface DrivenLibrary extends Omit<LockClient, 'open'> {
  /** The driver program and its arguments. It starts with the first session. */
  readonly command: readonly string[];
}

/** The library has waited for a lock in vain, without an error of its own. */
export class WaitEndedError extends Error {}

export function drivenClient({ command, ...client }: DrivenLibrary): LockClient {
  let driver: LockDriver | undefined;
  return {
    ...client,
    open: async ({ host, port, db, timeoutMs, clientName }, ...others) => {
      driver ??= new LockDriver(command);
      const session = readHandle(
        await driver.call({
          call: 'open',
          host,
          port,
          ...(db !== undefined && { db }),
          ...(timeoutMs !== undefined && { timeoutMs }),
          ...(clientName !== undefined && { clientName }),
          ...(others.length > 0 && { others }),
        }),
      );
      return openSession(driver, session);
    },
  };
}

interface DriverRequest {
  readonly call:
    | 'open'
    | 'acquire'
    | 'extend'
    | 'release'
    | 'token'
    | 'convert'
    | 'nextId'
    | 'settle'
    | 'close'
    | 'pipeline'
    | 'transaction'
    | 'subscribe'
    | 'receive';
  readonly host?: string;
  readonly port?: number;
  readonly db?: number;
  readonly timeoutMs?: number;
  readonly clientName?: string;
  readonly others?: readonly Endpoint[];
  readonly session?: number;
  readonly lock?: number;
  readonly name?: string;
  readonly ttlMs?: number;
  readonly waitMs?: number;
  readonly isShared?: boolean;
  readonly commands?: readonly (readonly string[])[];
  /** The expected values of watched keys. */
  readonly watched?: Readonly<Record<string, string>>;
}

interface Waiting {
  resolve(result: unknown): void;
  reject(error: Error): void;
}

export class LockDriver {
  readonly #process: ChildProcessByStdio<Writable, Readable, null>;
  readonly #waiting = new Map<number, Waiting>();
  #lastId = 0;
  #failure: string | undefined;

  constructor([program = '', ...args]: readonly string[]) {
    this.#process = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'] });
    const lines = createInterface({ input: this.#process.stdout });
    lines.on('line', (line) => this.#receive(line));
    this.#process.once('close', (code) =>
      this.#fail(`the driver program exited with code ${code}`),
    );
    this.#process.once('error', (error) => this.#fail(error.message));
    // Don't wait for the driver: it exits when its standard input closes, and thus when this
    // process exits.
    this.#process.unref();
  }

  call(request: DriverRequest): Promise<unknown> {
    if (this.#failure !== undefined) return Promise.reject(new Error(this.#failure));
    this.#lastId += 1;
    const id = this.#lastId;
    return new Promise((resolve, reject) => {
      this.#waiting.set(id, { resolve, reject });
      this.#process.stdin.write(`${JSON.stringify({ id, ...request })}\n`);
    });
  }

  #receive(line: string): void {
    const reply: unknown = JSON.parse(line);
    if (typeof reply !== 'object' || reply === null || !('id' in reply)) {
      throw new Error(`the driver program wrote an invalid reply: ${line}`);
    }
    const waiting = this.#waiting.get(Number(reply.id));
    this.#waiting.delete(Number(reply.id));
    if ('error' in reply) {
      waiting?.reject(new Error(String(reply.error)));
    } else {
      waiting?.resolve('result' in reply ? reply.result : null);
    }
  }

  #fail(reason: string): void {
    this.#failure = reason;
    for (const waiting of this.#waiting.values()) {
      waiting.reject(new Error(reason));
    }
    this.#waiting.clear();
  }
}

function openSession(driver: LockDriver, session: number): LockSession {
  const acquire = async (name: string, ttlMs: number, waitMs: number, mode?: LockMode) => {
    const shared = mode === 'read' && { isShared: true };
    const lock = await driver.call({ call: 'acquire', session, name, ttlMs, waitMs, ...shared });
    return lock === null ? undefined : heldLock(driver, readHandle(lock));
  };
  return {
    tryAcquire: (name, ttlMs) => acquire(name, ttlMs, 0),
    acquire: async (name, { ttlMs, waitMs, mode }) => {
      const held = await acquire(name, ttlMs, waitMs, mode);
      if (held === undefined) {
        throw new WaitEndedError(`the lock was not released within ${waitMs} ms`);
      }
      return held;
    },
    nextId: async (name) => {
      const id = await driver.call({ call: 'nextId', session, name });
      return typeof id === 'number' ? id : undefined;
    },
    settle: async () => {
      await driver.call({ call: 'settle', session });
    },
    close: async () => {
      await driver.call({ call: 'close', session });
    },
  };
}

function heldLock(driver: LockDriver, lock: number): HeldLock {
  return {
    extend: async (ttlMs) => (await driver.call({ call: 'extend', lock, ttlMs })) === true,
    release: async () => {
      const released = await driver.call({ call: 'release', lock });
      return typeof released === 'boolean' ? released : undefined;
    },
    readToken: async () => {
      const token = await driver.call({ call: 'token', lock });
      return typeof token === 'number' ? token : undefined;
    },
    convert: async (mode) =>
      (await driver.call({ call: 'convert', lock, isShared: mode === 'read' })) === true,
  };
}

/** Reads the ID of a session or a lock. */
export function readHandle(result: unknown): number {
  if (typeof result === 'number') return result;
  throw new Error(`the driver program returned ${JSON.stringify(result)}`);
}
