import { partitionOfSlot, slotOf } from '../../../src/keyspace/slot.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { sha1Hex } from '../../harness/request.ts';
import type { EphemeralChecker } from '../checkers/ephemeral-checker.ts';
import { answerOfError } from '../checkers/reply-checker.ts';
import type { TrustBook } from '../checkers/trust-book.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { type Operation, requestOf } from './operation.ts';

export interface EphemeralClientOptions extends ConnectionOptions {
  readonly checker: EphemeralChecker;
  readonly trust: TrustBook;
  readonly partitionCount: number;
  /** Crashes or isolates nodes just after a reply, when it may not be durable yet. */
  readonly strikeNow: () => void;
  readonly thinkMs: number;
  readonly ttlMsMax: number;
}

const reconnectMicros = 300_000;
const ttlMsMin = 100;
const strikeOneIn = 20;
const durableOneIn = 4;
const waitMsMax = 3_000;
const keys = ['fast:0', 'fast:1'];

/**
 * Acquires, extends and releases locks, usually with the option EPHEMERAL. `ReplyChecker` can't
 * check these replies, because they can precede the commit, so other clients use other locks.
 */
export class EphemeralClient {
  readonly #options: EphemeralClientOptions;
  readonly #connection: ClientConnection;
  #epoch = 0;
  #ownerCount = 0;
  #held: { readonly key: string; readonly owner: string } | undefined;
  /** Whether a node has failed since the last reply. The lock must have survived that. */
  #isShaken = false;

  constructor(options: EphemeralClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, {
      lost: () => {
        this.#isShaken = true;
        this.#continue(reconnectMicros);
      },
    });
  }

  start(): void {
    this.#continue(this.#options.prng.below(this.#options.thinkMs * 1_000));
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #continue(delayMicros: number): void {
    this.#epoch += 1;
    const epoch = this.#epoch;
    this.#options.scheduler.after(delayMicros, () => {
      if (epoch !== this.#epoch) return;
      if (this.#connection.connect()) this.#send(this.#drawOperation());
      else this.#continue(reconnectMicros);
    });
  }

  #send(drawn: Operation): void {
    const { trust, prng, thinkMs, scheduler } = this.#options;
    const sentAtMicros = scheduler.nowMicros;
    const isEphemeral = !prng.oneIn(durableOneIn);
    const operation = { ...drawn, isEphemeral };
    const { args: durable } = requestOf(operation, 'own', { sha1Hex });
    const args = isEphemeral ? [...durable, 'EPHEMERAL'] : durable;
    // A release without a definite reply can still take effect after a later extension.
    if (operation.kind === 'release') this.#held = undefined;
    trust.sent(operation, sentAtMicros);
    this.#connection.ask(args, (reply) => {
      this.#check(operation, args, reply, sentAtMicros);
      this.#continue(prng.oneIn(2) ? 0 : prng.below(thinkMs * 1_000));
    });
  }

  #check(operation: Operation, args: readonly string[], reply: Reply, sentAtMicros: number): void {
    const { checker, trust, partitionCount } = this.#options;
    if (reply.kind === 'error') {
      answerOfError({ args }, reply.text);
      this.#isShaken = true;
      this.#connection.disconnect();
      return;
    }
    this.#isShaken = false;
    const value = reply.kind === 'integer' ? Number(reply.value) : 0;
    if (value === 0 && operation.kind === 'extend') trust.lost(operation);
    if (operation.kind === 'read' || operation.kind === 'release') return;
    if (value === 0) {
      this.#held = undefined;
      return;
    }
    const { key, owner } = operation;
    this.#held = { key, owner };
    const partition = partitionOfSlot(slotOf(key), partitionCount);
    checker.granted(partition, { token: value, key, owner });
    checker.doneCount += operation.isEphemeral ? 1 : 0;
    trust.done(operation, sentAtMicros);
    if (this.#options.prng.oneIn(strikeOneIn)) this.#options.strikeNow();
  }

  #drawOperation(): Operation {
    const { prng, ttlMsMax, id } = this.#options;
    const ttlMs = prng.between(ttlMsMin, ttlMsMax);
    const held = this.#held;
    if (held !== undefined && this.#isShaken) return { kind: 'extend', ...held, ttlMs: ttlMsMax };
    if (held !== undefined && prng.oneIn(3)) return { kind: 'extend', ...held, ttlMs };
    if (held !== undefined) return { kind: 'release', ...held };
    this.#ownerCount += 1;
    const owner = `${id}.${this.#ownerCount}`;
    const waitMs = prng.oneIn(3) ? prng.between(1, waitMsMax) : 0;
    return { kind: 'acquire', key: prng.pick(keys), owner, ttlMs, waitMs };
  }
}
