import { isLateReply } from '../checkers/late-checker.ts';
import { check } from '../checkers/violation.ts';
import { ClientConnection } from './client-connection.ts';
import type { LateClientOptions } from './late-client.ts';
import { type LateWrite, lateTag, requestsOf, type WriteKind } from './late-write.ts';

type Step = WriteKind | Pick<LateWrite, 'kind' | 'reader'>;

/** The writes of one lock in one round. */
interface Plot {
  /** These are acknowledged before the delay. */
  readonly before?: readonly Step[];
  /** These go through the two connections to the delayed node. */
  readonly first: readonly Step[];
  readonly second?: readonly Step[];
  /** These go through any node during the delay. */
  readonly meanwhile?: readonly Step[];
}

/** The steps of two readers. */
const a = (kind: WriteKind): Step => ({ kind, reader: 'a' });
const b = (kind: WriteKind): Step => ({ kind, reader: 'b' });

const plots: readonly Plot[] = [
  // One thread hands the lock over to another one.
  { before: ['setnx'], first: ['del'], second: ['setnx'] },
  { before: ['enter'], first: ['unlock'], second: ['enter'] },
  // The hold is older than the delay.
  { before: ['enter'], first: ['unlock'], meanwhile: ['renew'] },
  { before: ['enter'], first: ['unlock'], meanwhile: ['enter', 'unlock'] },
  { before: ['enter'], first: ['renew'], second: ['unlock'] },
  // The thread repeats its unlock.
  { before: ['enter'], first: ['unlock'], meanwhile: ['unlock', 'enter'] },
  { before: ['enter'], first: ['unlock'], second: ['unlock'], meanwhile: ['enter'] },
  // The inner and the outer unlock both wait.
  { before: ['enter', 'enter'], first: ['unlock'], second: ['unlock'] },
  { before: ['enter', 'enter'], first: ['unlock'], second: ['unlock'], meanwhile: ['enter'] },
  // Readers come and go, and a watchdog renews their holds.
  { before: [a('enter'), b('enter')], first: [b('renew'), a('unlock')], second: [b('unlock')] },
  { before: [a('enter')], first: [a('unlock')], meanwhile: [b('enter'), a('renew')] },
  { before: [a('enter'), a('enter')], first: [a('unlock')], meanwhile: [a('renew')] },
  // A reader begins a new hold.
  { before: [a('enter'), b('enter')], first: [a('unlock')], meanwhile: [a('unlock'), a('enter')] },
  { before: [a('enter')], first: [a('unlock')], meanwhile: [a('enter')] },
  // A rival has its turn while the acquisition waits.
  { first: ['setnx'], meanwhile: ['klock', 'del'] },
  // The key is free.
  { first: ['setnx'], second: ['setnx'] },
  { first: ['klock'] },
  { first: ['set', 'incr'] },
];

/** A plot, and the number of its key. */
type Race = Plot & { readonly place: number };

type Write = Omit<LateWrite, 'id'>;

/** `LateClient` uses the lower places. */
const firstPlace = 100;
const thinkMicrosMax = 8_000_000;
const timeoutsMicros = [600_000, 1_500_000, 5_000_000];
/** These make a write late while its client waits. Few random pauses are as near to the limit. */
const longPausesMs = [1_000, 1_300, 5_000];

/**
 * A pool with two connections to one node, which is delayed in each round. A round plays several
 * plots at once, each on a new key, so that the checker knows every reason for a `LATE`.
 */
export class LateLockClient {
  readonly #options: LateClientOptions;
  readonly #first: ClientConnection;
  readonly #second: ClientConnection;
  readonly #elsewhere: ClientConnection;
  /** The connections that wait for a reply. */
  readonly #busy = new Set<ClientConnection>();
  #nextPlace = firstPlace;

  constructor(options: LateClientOptions) {
    this.#options = options;
    const create = (): ClientConnection => {
      const connection: ClientConnection = new ClientConnection(options, {
        lost: () => this.#busy.delete(connection),
      });
      return connection;
    };
    this.#first = create();
    this.#second = create();
    this.#elsewhere = create();
  }

  start(): void {
    const { scheduler, prng } = this.#options;
    scheduler.after(prng.between(1_000_000, thinkMicrosMax), () => {
      if (this.#busy.size === 0) this.#prepare();
      this.start();
    });
  }

  nodeDied(nodeId: number): void {
    for (const each of [this.#first, this.#second, this.#elsewhere]) each.nodeDied(nodeId);
  }

  #prepare(): void {
    const [first, second] = [this.#first, this.#second];
    for (const each of [first, second, this.#elsewhere]) each.disconnect();
    if (!first.connect() || !second.connect(first.nodeId)) return;
    const races = plots
      .map((plot, at) => ({ ...plot, place: this.#nextPlace + at }))
      .filter(() => this.#options.prng.oneIn(2));
    this.#nextPlace += plots.length;
    // The reply to this write proves that the node knows of all earlier ones.
    const probe = { kind: 'incr', place: 0 } as const;
    this.#write(first, [...writesOf(races, 'before'), probe], () => {
      this.#write(second, [probe], () =>
        this.#afterOnSocket(first, 1_000, () => this.#race(races)),
      );
    });
  }

  #race(races: readonly Race[]): void {
    const { prng, delay } = this.#options;
    const [first, second, elsewhere] = [this.#first, this.#second, this.#elsewhere];
    if (first.nodeId === undefined) return;
    delay(first.nodeId, prng.oneIn(3) ? prng.pick(longPausesMs) : undefined);
    const hasTimeouts = prng.oneIn(2);
    this.#count(first);
    this.#write(first, writesOf(races, 'first'));
    if (hasTimeouts) this.#hangUpLater(first);
    this.#afterOnSocket(second, prng.below(50_000), () => {
      // The node interleaves both pipelines, and a hand-over needs its release to run first.
      this.#write(second, writesOf(races.toReversed(), 'second'));
      if (hasTimeouts) this.#hangUpLater(second);
    });
    if (!elsewhere.connect()) return;
    // Writes count after two ticks if the client hangs up, and after a second if it waits.
    const fromMicros = hasTimeouts && prng.oneIn(2) ? 150_000 : 1_000_000;
    this.#afterOnSocket(elsewhere, fromMicros + prng.below(450_000), () => {
      this.#write(elsewhere, writesOf(races, 'meanwhile'));
    });
  }

  /** Starts a counter that expires, as a rate limit does. */
  #count(connection: ClientConnection): void {
    const { checker } = this.#options;
    const key = `${lateTag}${this.#nextPlace}:window`;
    const { leaderCount } = checker;
    let isDropped = false;
    const request = connection.ask(['SET', key, '0.0', 'NX', 'PX', '120000'], (reply) => {
      isDropped = isLateReply(reply);
    });
    if (request && connection.socket) checker.sentWindow(key, request, connection.socket);
    connection.ask(['INCRBYFLOAT', key, '1.5'], (reply) => {
      // Only the leader that has dropped a command knows of it.
      if (!isDropped || leaderCount !== checker.leaderCount) return;
      check(reply.kind === 'error', 'a counter keeps its expiry', () => key);
    });
  }

  #hangUpLater(connection: ClientConnection): void {
    const { prng } = this.#options;
    this.#afterOnSocket(connection, prng.below(prng.pick(timeoutsMicros)), () => {
      if (!this.#busy.has(connection)) return;
      // To the node, this is a hang-up too, but the client still sees the replies.
      if (prng.oneIn(2)) return connection.socket?.halfClose();
      connection.disconnect();
      this.#busy.delete(connection);
    });
  }

  #write(connection: ClientConnection, writes: readonly Write[], onDone?: () => void): void {
    const { checker } = this.#options;
    const { socket, nodeId } = connection;
    if (socket === undefined || nodeId === undefined || writes.length === 0) return;
    this.#busy.add(connection);
    for (const each of writes) {
      const write = { ...each, id: checker.nextId() };
      const request = connection.ask(requestsOf(write)[0] ?? [], (reply) => {
        checker.answered(write.id, reply);
        if (each !== writes.at(-1)) return;
        this.#busy.delete(connection);
        onDone?.();
      });
      if (request !== undefined) checker.sent(write, request, socket, nodeId);
    }
  }

  /** Runs an action later, unless the connection has ended by then. */
  #afterOnSocket(connection: ClientConnection, micros: number, action: () => void): void {
    const { socket } = connection;
    this.#options.scheduler.after(micros, () => {
      if (socket === connection.socket) action();
    });
  }
}

function writesOf(races: readonly Race[], step: keyof Plot): readonly Write[] {
  return races.flatMap(({ place, [step]: steps = [] }) =>
    steps.map((each) => (typeof each === 'string' ? { kind: each, place } : { ...each, place })),
  );
}
