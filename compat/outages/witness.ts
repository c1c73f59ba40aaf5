import { setTimeout as delay } from 'node:timers/promises';
import type { Connection, PlainReply } from '../../test/harness/connection.ts';
import type { ServerKind } from '../../test/harness/server-process.ts';

/** The database of all workers. A library that forgets it would lock in database 0. */
export const database = '3';

/** The time for a refused waiter to subscribe, try once more and fall asleep. */
const settleMs = 1_500;
const lookCountMax = 20;

/** Checks a worker's job on the server. Redis knows neither a key's user nor its waiters. */
export class Witness {
  readonly #connect: () => Promise<Connection>;
  readonly #kind: ServerKind;

  constructor(connect: () => Promise<Connection>, kind: ServerKind = 'fencepost') {
    this.#connect = connect;
    this.#kind = kind;
  }

  /** Returns the lock's key, to which the library may have added a prefix or a suffix. */
  async expectHeld(name: string, { user }: { readonly user: string }): Promise<string> {
    const [key] = [await this.ask('KEYS', `*${name}*`)].flat();
    if (typeof key !== 'string') throw new Error(`the lock is not in database ${database}`);
    if (this.#kind === 'redis') return key;
    const [holder] = [findField(await this.ask('KGET', key), 'holders')].flat();
    const actual = findField(holder, 'client-user');
    if (actual !== user) throw new Error(`the holder is the user ${actual}, not ${user}`);
    return key;
  }

  /** A waiter that only starts after the release would get the lock even if it is deaf. */
  async untilWaiterSleeps(key: string): Promise<void> {
    for (let count = 1; !(await this.#isBlocking(key)); count += 1) {
      if (count === lookCountMax) throw new Error('the waiter did not ask for the lock');
      await delay(500);
    }
    await delay(settleMs);
  }

  async expectFree(key: string): Promise<void> {
    if ((await this.ask('EXISTS', key)) !== 0) throw new Error('the released lock is still held');
  }

  /** Runs a command in the workers' database, and throws an error reply. */
  async ask(...args: readonly string[]): Promise<PlainReply> {
    const connection = await this.#connect();
    try {
      const replies = await connection.sendAll([['SELECT', database], args]);
      for (const reply of replies) if (reply instanceof Error) throw reply;
      return replies[1] ?? null;
    } finally {
      connection.close();
    }
  }

  async #isBlocking(key: string): Promise<boolean> {
    if (this.#kind === 'redis') return true;
    const lock = await this.ask('KGET', key, 'DETAILS');
    return ['refusals', 'waiters'].some((field) => Number(findField(lock, field)) > 0);
  }
}

function findField(map: PlainReply | undefined, name: string): PlainReply | undefined {
  return Array.isArray(map) && map.includes(name) ? map[map.indexOf(name) + 1] : undefined;
}
