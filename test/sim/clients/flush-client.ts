import type { Reply } from '../../../src/resp/reply.ts';
import { check } from '../checkers/violation.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

export interface FlushClientOptions extends ConnectionOptions {
  readonly thinkMs: number;
  readonly ttlMsMax: number;
}

const reconnectMicros = 300_000;
const keyCount = 12;

/**
 * Fills and flushes database 9, which no other kind of client uses. These clients affect each
 * other's replies, so only the lease book and the state hashes check the result.
 */
export class FlushClient {
  readonly #options: FlushClientOptions;
  readonly #connection: ClientConnection;
  #epoch = 0;

  constructor(options: FlushClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, {
      lost: () => this.#begin(reconnectMicros),
    });
  }

  start(): void {
    this.#begin(this.#options.prng.below(this.#options.thinkMs * 1_000));
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #begin(delayMicros: number): void {
    this.#epoch += 1;
    this.#after(delayMicros, () => {
      if (!this.#connection.connect()) return this.#begin(reconnectMicros);
      this.#connection.ask(['SELECT', '9'], () => this.#continue());
    });
  }

  #continue(): void {
    const { prng, thinkMs } = this.#options;
    this.#after(prng.below(thinkMs * 1_000), () => {
      this.#connection.ask(this.#drawCommand(), (reply) => {
        checkError(reply);
        this.#continue();
      });
    });
  }

  #drawCommand(): readonly string[] {
    const { prng, ttlMsMax, id } = this.#options;
    const key = `scratch:${prng.below(keyCount)}`;
    if (prng.oneIn(6)) return ['FLUSHDB'];
    if (prng.oneIn(6)) return ['DEL', key];
    if (prng.oneIn(4)) return ['KLOCK', key, `${id}`, `${prng.between(1_000, 5_000)}`, 'SESSION'];
    if (prng.oneIn(6)) return ['KFENCE', key, `${prng.below(100)}`];
    if (prng.oneIn(6)) return ['KWRITE', key, `${prng.u32()}`];
    const take = ['SET', key, `${prng.u32()}`, 'NX'];
    return prng.oneIn(2) ? take : [...take, 'PX', `${ttlMsMax}`];
  }

  #after(delayMicros: number, act: () => void): void {
    const epoch = this.#epoch;
    this.#options.scheduler.after(delayMicros, () => {
      if (epoch === this.#epoch) act();
    });
  }
}

function checkError(reply: Reply): void {
  if (reply.kind !== 'error') return;
  const isDocumented = /^(CLUSTERDOWN|LATE|UNCERTAIN|LOCKED) /.test(reply.text);
  check(isDocumented, 'only documented errors occur', () => reply.text);
}
