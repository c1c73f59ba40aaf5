import type { Reply } from '../../../src/resp/reply.ts';
import { check } from '../checkers/violation.ts';
import type { Profile } from '../profile.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

export interface OverloadClientOptions extends ConnectionOptions {
  /** Keeps a node from starting commands for some time, while its timers and sockets work. */
  readonly overload: (nodeId: number, ms: number) => void;
  readonly profile: Pick<Profile, 'nodeCount'>;
}

const ttlMs = 2_000;
const overloadMs = 2_500;
/** A slower grant leaves no time to send the extension, and to report its delay to the leader. */
const grantMsMax = 300;
/** Less than the time to live plus `timing.expiryDelayMsMax`, on the fastest clock. */
const waitMsMax = 4_400;
const thinkMicrosMax = 8_000_000;

/**
 * Acquires a lock, overloads any node for longer than the lease lasts, and sends an extension at
 * once, behind a few other requests. Unless a fault separates nodes, the lease must still be there.
 */
export class OverloadClient {
  readonly #options: OverloadClientOptions;
  readonly #connection: ClientConnection;
  #count = 0;

  constructor(options: OverloadClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, { lost: () => this.start() });
  }

  start(): void {
    const { prng, scheduler } = this.#options;
    const count = ++this.#count;
    scheduler.after(prng.below(thinkMicrosMax), () => count === this.#count && this.#acquire());
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #acquire(): void {
    const { id, prng, scheduler, port, profile, overload } = this.#options;
    const connection = this.#connection;
    if (!connection.connect()) return this.start();
    const key = `overloaded:${id}.${this.#count}`;
    const { nowMs: sentMs, nowMicros: sentMicros } = scheduler;
    const checkExtension = (reply: Reply): void => {
      const isReported = profile.nodeCount === 1 || port.wasFlawlessSince(sentMicros);
      const isCovered = isReported && scheduler.nowMs - sentMs < waitMsMax;
      if (isCovered && reply.kind !== 'error') {
        check(reply.kind !== 'null', 'no lease expires while its extension waits', () => key);
      }
      connection.disconnect();
      this.start();
    };
    connection.ask(['SET', key, 'me', 'NX', 'PX', `${ttlMs}`], (reply) => {
      const nodeId = port.pickNode(prng);
      const isGranted = reply.kind === 'simple' && scheduler.nowMs - sentMs < grantMsMax;
      if (!isGranted || nodeId === undefined) return this.start();
      overload(nodeId, overloadMs);
      for (let left = prng.below(6); left > 0; left -= 1) connection.ask(['PTTL', key], () => {});
      connection.ask(['KEXTEND', key, 'me', '100'], checkExtension);
    });
  }
}
