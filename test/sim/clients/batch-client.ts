import { array, bulk, NULL, OK, ONE, type Reply } from '../../../src/resp/reply.ts';
import type { LeaseBook } from '../checkers/lease-book.ts';
import { check, couldFail, Violation } from '../checkers/violation.ts';
import type { SimSocket } from '../world/sim-socket.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

export interface BatchClientOptions extends ConnectionOptions {
  readonly thinkMs: number;
  readonly book: LeaseBook;
  readonly counts: { batches: number };
}

/** A request, and its reply unless a fault interferes; undefined for any reply without an error. */
type Line = readonly [args: readonly string[], reply?: Reply];

/** The most requests in one batch. */
export const batchCountMax = 100;

/** More than a receipt can hold. The buffers of simulated links are scaled to this size. */
const largeBytes = 5_000;
const largeOneIn = 12;
const exitMicros = [2_000, 10_000, 50_000];
const settleMicros = 2_000_000;

const getsItsReply = 'a command that took effect gets its reply while its client still reads';

/**
 * Sends a batch of requests on a new connection and then half-closes it, as `nc -N` does. Each
 * batch has its own keys, so all its replies are known in advance. Some batches are read slowly,
 * and some clients exit without reading.
 */
export class BatchClient {
  readonly #options: BatchClientOptions;
  readonly #connection: ClientConnection;
  /** Pushes an element just when the batch's last request stops waiting for one. */
  readonly #pusher: ClientConnection;
  #socket: SimSocket | undefined;
  #keys: string[] = [];
  #tag = '';
  #unanswered: Line[] = [];
  #sentAtMicros = 0;
  /** Whether an error or a timeout has made the remaining replies unknown. */
  #isDisturbed = false;
  /** The list for which the last request waits, and whether it is known to have got an element. */
  #race: { readonly key: string; isPushed: boolean } | undefined;

  constructor(options: BatchClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, {
      // A node without a leader doesn't await the end of a wait, so this is like a reset.
      closing: (reason) => {
        this.#isDisturbed ||= reason === 'this node reaches no leader';
      },
      lost: (isOrderly) => this.#end(isOrderly),
    });
    this.#pusher = new ClientConnection(options, { lost: () => undefined });
  }

  start(): void {
    const { prng, scheduler, thinkMs } = this.#options;
    scheduler.after(prng.below(thinkMs * 1_000), () => {
      if (this.#connection.connect()) this.#send();
      else this.start();
    });
  }

  nodeDied(nodeId: number): void {
    this.#pusher.nodeDied(nodeId);
    this.#connection.nodeDied(nodeId);
  }

  #send(): void {
    const { prng, scheduler } = this.#options;
    const { socket, id } = this.#connection;
    this.#socket = socket;
    const cleanUp: Line[] = this.#keys.length > 0 ? [[['DEL', ...this.#keys]]] : [];
    this.#keys = [];
    this.#tag = `{batch:${this.#options.id}}${id}`;
    this.#sentAtMicros = scheduler.nowMicros;
    this.#isDisturbed = false;
    const isLarge = prng.oneIn(largeOneIn);
    const lines = isLarge ? this.#drawLarge() : this.#drawSmall();
    this.#unanswered = [...cleanUp, ...lines];
    this.#race = prng.oneIn(3) ? { key: this.#newKey(), isPushed: false } : undefined;
    if (this.#race !== undefined) this.#unanswered.push([['BLPOP', this.#race.key, '0']]);
    if (prng.oneIn(4)) socket?.delayReading(prng.below(5_000_000));
    for (const line of this.#unanswered) {
      this.#connection.ask(line[0], (reply) => this.#answered(line, reply));
    }
    if (this.#race !== undefined) this.#pushAround(this.#race);
    socket?.halfClose();
    // Mostly large batches leave requests that the node has read, but not started.
    if (prng.oneIn(isLarge ? 2 : 8))
      scheduler.after(prng.below(prng.pick(exitMicros)), () => this.#exit(id));
  }

  /** The node must still run the requests that it has read; `SimSocket` checks that. */
  #exit(connectionId: number): void {
    if (this.#connection.id !== connectionId) return;
    this.#connection.disconnect();
    this.start();
  }

  /** Commands that may wait but needn't, among others that show their order. */
  #drawSmall(): readonly Line[] {
    const { prng } = this.#options;
    return Array.from({ length: prng.between(1, 4) }, (): readonly Line[] => {
      const key = this.#newKey();
      const lines: Line[] = prng.oneIn(2)
        ? [
            [['RPUSH', key, 'element'], ONE],
            [['BLPOP', key, '1'], array([bulk(key), bulk('element')])],
            [['LPOP', key], NULL],
          ]
        : [[['KLOCK', key, key, '600000', 'WAIT', '1000']], [['KUNLOCK', key, key], ONE]];
      return prng.oneIn(2) ? lines : lines.slice(0, -1);
    }).flat();
  }

  /** Many small replies, after which a node expects small ones, and then many large ones. */
  #drawLarge(): readonly Line[] {
    const count = this.#options.prng.between(30, batchCountMax / 2 - 1);
    const keys = Array.from({ length: count }, () => this.#newKey());
    const largeOf = (key: string): string => key.padEnd(largeBytes, '.');
    return [
      ...keys.map((key): Line => [['SET', key, largeOf(key)], OK]),
      ...keys.map((key): Line => [['GETDEL', key], bulk(largeOf(key))]),
    ];
  }

  #pushAround(race: { readonly key: string; isPushed: boolean }): void {
    const { prng } = this.#options;
    const waitMicros = prng.below(prng.pick([1, 20_000, 500_000]));
    this.#connection.socket?.delaySending(waitMicros);
    if (!this.#pusher.connect()) return;
    this.#pusher.socket?.delaySending(waitMicros);
    this.#pusher.ask(['RPUSH', race.key, 'element'], ({ kind }) => {
      race.isPushed = kind === 'integer';
    });
  }

  #answered([args, wanted]: Line, reply: Reply): void {
    this.#unanswered.shift();
    const name = `${args[0]} ${args[1]}`;
    // A wait also ends if its time is over before it reaches a leader.
    const mayWait = args[0] === 'BLPOP' || args[0] === 'KLOCK';
    const isLate =
      mayWait && reply.kind === 'null' && !this.#options.port.wasFlawlessSince(this.#sentAtMicros);
    if (reply.kind === 'error') {
      const isDocumented = /^((CLUSTERDOWN|LATE|UNCERTAIN|UNBLOCKED) |ERR .* lost with the leader)/;
      if (!isDocumented.test(reply.text))
        throw new Violation(getsItsReply, `${name} got ${reply.text}`);
    }
    this.#isDisturbed ||= isLate || reply.kind === 'error';
    if (this.#isDisturbed) return;
    const got = JSON.stringify(reply);
    const isRight = wanted === undefined ? reply.kind !== 'null' : got === JSON.stringify(wanted);
    check(isRight, 'the commands of a connection run in order', () => {
      return `${name} got ${got.slice(0, 100)}`;
    });
  }

  /** Only a request that really waits may be left without a reply, and then it has no effect. */
  #end(isOrderly: boolean): void {
    const { scheduler, book, counts, port } = this.#options;
    this.start();
    if (!isOrderly || this.#isDisturbed) return;
    counts.batches += 1;
    couldFail(getsItsReply);
    const [[args] = []] = this.#unanswered;
    if (args === undefined) return;
    const dismissal = this.#socket?.dismissal;
    const isOutage = dismissal === 'outage' && !port.wasFlawlessSince(this.#sentAtMicros);
    if (dismissal === 'login' || isOutage) return this.#checkNotRun(args);
    const race = this.#race;
    const isWaiting = race !== undefined && args[1] === race.key;
    check(isWaiting, getsItsReply, () => `${args[0]} ${args[1]} got none`);
    // The next batch must not delete the list before the check.
    this.#keys = this.#keys.filter((key) => key !== race.key);
    scheduler.after(settleMicros, () => {
      const isKept = book.leaseAt(0, race.key, Number.POSITIVE_INFINITY) !== undefined;
      if (race.isPushed) check(isKept, getsItsReply, () => `BLPOP ${race.key} took the element`);
      this.#keys.push(race.key);
    });
  }

  /** A node without a leader closes the connection after its last reply, and runs nothing more. */
  #checkNotRun([name, key = '']: readonly string[]): void {
    const { scheduler, book } = this.#options;
    if (name !== 'SET' && name !== 'RPUSH') return;
    scheduler.after(settleMicros, () => {
      const hasRun = book.versionsOf({ db: 0, key }).some(({ lease }) => lease !== undefined);
      check(!hasRun, getsItsReply, () => `${name} ${key} ran, but got none`);
    });
  }

  #newKey(): string {
    const key = `${this.#tag}.${this.#keys.length}`;
    this.#keys.push(key);
    return key;
  }
}
