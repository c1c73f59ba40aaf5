import type { Reply } from '../../src/resp/reply.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { answerOfError } from './reply-checker.ts';

export interface CacheClientOptions extends ConnectionOptions {
  readonly thinkMs: number;
}

const ttlsMs = [200, 1_000, 4_000];

/** Returns whether the key belongs to a cache or a throttle, and not to a lock. */
export function isCacheKey(key: string): boolean {
  return /^(cache|filled|throttle):/.test(key);
}

/** Uses keys that look like locks to a naive observer: they expire, and any client deletes them. */
export class CacheClient {
  readonly #options: CacheClientOptions;
  readonly #connection: ClientConnection;

  constructor(options: CacheClientOptions) {
    this.#options = options;
    const host = `192.0.2.${options.id}`;
    this.#connection = new ClientConnection({ ...options, host }, { lost: () => this.start() });
  }

  start(): void {
    const { prng, scheduler, thinkMs } = this.#options;
    const { id } = this.#connection;
    scheduler.after(prng.below(thinkMs * 1_000), () => {
      if (id !== this.#connection.id) return;
      if (this.#connection.connect()) this.#act();
      else this.start();
    });
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #act(): void {
    const { prng } = this.#options;
    const expiry = ['PX', `${prng.pick(ttlsMs)}`];
    if (prng.oneIn(3)) {
      // One mail per interval. The value may be a constant, or identify the request.
      const key = prng.pick(['throttle:0', 'throttle:1']);
      return this.#ask(['SET', key, key.endsWith('0') ? '1' : `${prng.u32()}`, 'NX', ...expiry]);
    }
    const key = prng.pick(['cache:0', 'filled:0']);
    if (prng.oneIn(4)) return this.#ask(['DEL', key]);
    this.#ask(['GET', key], ({ kind }) => {
      if (kind !== 'null') return prng.oneIn(2) ? this.start() : this.#ask(['EXPIRE', key, '1']);
      const condition = key === 'filled:0' ? ['NX'] : [];
      this.#ask(['SET', key, `price-${prng.below(100)}`, ...condition, ...expiry]);
    });
  }

  #ask(args: readonly string[], then: (reply: Reply) => void = () => this.start()): void {
    this.#connection.ask(args, (reply) => {
      if (reply.kind !== 'error') return then(reply);
      answerOfError({ args }, reply.text);
      this.start();
    });
  }
}
