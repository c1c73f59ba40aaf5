import type { Prng } from '../../harness/prng.ts';
import type { Answer, ReplyChecker } from '../checkers/reply-checker.ts';
import type { TrustBook } from '../checkers/trust-book.ts';
import { check } from '../checkers/violation.ts';
import type { Profile } from '../profile.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { SentRequest, SimSocket, SocketEvents } from '../world/sim-socket.ts';
import {
  drawSpelling,
  type Operation,
  permitCount,
  type Request,
  requestOf,
  type Scripts,
  type Sharing,
} from './operation.ts';

/** A lock that clients share, or acquire for themselves, and one that several clients can hold. */
export const sharedKey = 'shared';
export const permitsKey = 'permits';

/** The connections between clients and nodes. */
export interface ClientPort {
  /** Returns a node that accepts connections, if any. */
  pickNode(prng: Prng): number | undefined;
  open(
    client: {
      readonly id: number;
      readonly prng: Prng;
      readonly address?: string | undefined;
      readonly usesRedlockPort?: boolean | undefined;
    },
    nodeId: number,
    events: SocketEvents,
  ): SimSocket;
  /** Returns whether the node has run without faults since `sinceMicros`. */
  wasHealthySince(nodeId: number, sinceMicros: number): boolean;
  /**
   * Returns how long the node has been paused since `sinceMicros`. Returns undefined while it is
   * paused, or its disk hangs: a leader whose next entry is full starts no command until it writes.
   */
  findPausedMicros(nodeId: number, sinceMicros: number): number | undefined;
  /** Returns whether all nodes and the network have been free of faults since `sinceMicros`. */
  wasFlawlessSince(sinceMicros: number): boolean;
  /** Returns when the latest overload of any node ends. */
  overloadedUntilMicros(): number;
  /** Reports that a client has disconnected while it waited for a lock. */
  leftQueue(key: string, owner: string, request: SentRequest): void;
}

export interface SimClientOptions {
  readonly id: number;
  readonly prng: Prng;
  readonly profile: Profile;
  readonly scheduler: Scheduler;
  readonly port: ClientPort;
  readonly checker: ReplyChecker;
  readonly trust: TrustBook;
  readonly scripts: Scripts;
  readonly keys: readonly string[];
  readonly counts: ClientCounts;
}

/** Counts the events of all clients. A run without reads proves nothing. */
export interface ClientCounts {
  sent: number;
  done: number;
  refused: number;
  reads: number;
  unknown: number;
  down: number;
  /** Batches whose connection the node closed in order. */
  batches: number;
  lastDoneMicros: number;
}

interface Held {
  readonly owner: string;
  readonly sharing: Sharing | undefined;
}

/** The time after which a client abandons a request. */
const requestTimeoutMicros = 20_000_000;
/** The maximum time that a client waits for a paused node before it switches to another one. */
const hasteMicrosMax = 4_000_000;
const ttlMsMin = 100;
const waitMsMax = 3_000;

/** A lock client. It acquires, extends, reads and releases locks, and checks every reply. */
export class SimClient {
  readonly #options: SimClientOptions;
  readonly #held = new Map<string, Held>();
  #socket: SimSocket | undefined;
  #nodeId: number | undefined;
  #ownerCount = 0;
  #connection = 0;
  /** The next operation, if it isn't random. */
  #next: Operation | undefined;

  constructor(options: SimClientOptions) {
    this.#options = options;
  }

  start(): void {
    this.#goOn(this.#options.prng.below(this.#options.profile.thinkMs * 1_000));
  }

  /** Reports that the process at the other end has ended. Pending requests get no reply. */
  nodeDied(nodeId: number): void {
    if (nodeId !== this.#nodeId) return;
    this.#disconnect();
    this.#goOn(50_000);
  }

  #goOn(delayMicros: number): void {
    const connection = this.#connection;
    this.#options.scheduler.after(delayMicros, () => {
      if (connection === this.#connection) this.#sendNext();
    });
  }

  #sendNext(): void {
    const { prng, port, scripts } = this.#options;
    this.#nodeId ??= port.pickNode(prng);
    if (this.#nodeId === undefined) return this.#goOn(500_000);
    const operation = this.#next ?? this.#drawOperation();
    this.#next = undefined;
    // Redis has no commands for locks with several holders.
    const spelling = operation.key.startsWith('lock:') ? drawSpelling(prng) : 'own';
    this.#send(requestOf(operation, spelling, scripts));
  }

  #send(request: Request): void {
    const { prng, scheduler, port, counts, trust } = this.#options;
    const nodeId = this.#nodeId;
    if (nodeId === undefined) return;
    const connection = this.#connection;
    const sentAtMicros = scheduler.nowMicros;
    counts.sent += 1;
    trust.sent(request.operation, sentAtMicros);
    this.#socket ??= port.open(this.#options, nodeId, {
      ended: () => {
        if (connection !== this.#connection) return;
        counts.unknown += 1;
        this.nodeDied(nodeId);
      },
    });
    const sent = this.#socket.send(request.args, (reply, span) => {
      const answer = this.#options.checker.check(request, reply, span);
      if (connection !== this.#connection) return;
      this.#answered(request, answer, sentAtMicros);
    });
    const waits = (): boolean =>
      connection === this.#connection && this.#pendingSince === sentAtMicros;
    scheduler.after(requestTimeoutMicros, () => {
      if (waits()) this.#giveUp(request, nodeId, sentAtMicros);
    });
    const { operation } = request;
    if (request.args.includes('WAIT') && operation.kind === 'acquire' && prng.oneIn(4)) {
      scheduler.after(prng.below(waitMsMax * 1_000), () => {
        if (!waits() || sent.isAnswered) return;
        this.#disconnect();
        port.leftQueue(operation.key, operation.owner, sent);
        this.#goOn(0);
      });
    }
    scheduler.after(prng.below(hasteMicrosMax), () => {
      if (waits() && !port.wasHealthySince(nodeId, sentAtMicros)) this.#continueElsewhere(request);
    });
    this.#pendingSince = sentAtMicros;
  }

  #pendingSince = -1;

  #giveUp(request: Request, nodeId: number, sentAtMicros: number): void {
    const { port, counts } = this.#options;
    // A node answers however slow its disk is. Only a pause explains a missing reply.
    const wasPaused = port.findPausedMicros(nodeId, sentAtMicros) !== 0;
    check(wasPaused, 'no request hangs', () => `${request.args.join(' ')} at node ${nodeId}`);
    counts.unknown += 1;
    this.#disconnect();
    this.#goOn(0);
  }

  #answered(request: Request, answer: Answer, sentAtMicros: number): void {
    const { counts, prng, profile, scheduler, trust, scripts } = this.#options;
    this.#pendingSince = -1;
    const { operation } = request;
    switch (answer.kind) {
      case 'done':
        counts.done += 1;
        counts.lastDoneMicros = scheduler.nowMicros;
        this.#remember(operation);
        trust.done(operation, sentAtMicros, ownerCountMaxOf(operation));
        break;
      case 'refused':
        counts.refused += 1;
        if (operation.kind === 'extend') trust.lost(operation);
        if (operation.kind !== 'acquire') this.#held.delete(operation.key);
        break;
      case 'seen':
        counts.reads += 1;
        break;
      case 'unknown':
        counts.unknown += 1;
        break;
      case 'down':
        counts.down += 1;
        if (operation.kind === 'acquire') trust.refused(operation.owner);
        if (prng.oneIn(2)) this.#disconnect();
        break;
      case 'no-script':
        return this.#send(requestOf(operation, 'script', scripts));
    }
    const thinkMicros = prng.below(profile.thinkMs * 1_000);
    this.#goOn(prng.oneIn(4) ? 0 : thinkMicros);
  }

  #remember(operation: Operation): void {
    if (operation.kind === 'release') this.#held.delete(operation.key);
    else if (operation.kind !== 'read') {
      this.#held.set(operation.key, { owner: operation.owner, sharing: operation.sharing });
    }
  }

  #drawOperation(): Operation {
    const { prng, keys, profile, id } = this.#options;
    const key = prng.pick(keys);
    if (prng.oneIn(4)) return { kind: 'read', key };
    const ttlMs = prng.between(ttlMsMin, profile.ttlMsMax);
    const held = this.#held.get(key);
    if (held === undefined) {
      this.#ownerCount += 1;
      const owner = `${key}.${id}.${this.#ownerCount}`;
      const waitMs = prng.oneIn(2) ? prng.between(1, waitMsMax) : 0;
      return { kind: 'acquire', key, owner, ttlMs, waitMs, sharing: this.#drawSharing(key) };
    }
    const choice = prng.below(10);
    const { owner, sharing } = held;
    if (choice < 4) return { kind: 'extend', key, owner, ttlMs, sharing };
    if (choice < 9) return { kind: 'release', key, owner };
    this.#held.delete(key);
    return { kind: 'read', key };
  }

  #drawSharing(key: string): Sharing | undefined {
    if (key === permitsKey) return 'LIMIT';
    return key === sharedKey && !this.#options.prng.oneIn(3) ? 'SHARED' : undefined;
  }

  /**
   * Abandons a request, and releases its lock through another node. If another client acquires the
   * lock before the first node reads the request, that node must not confirm the request. Late
   * replies are still checked.
   */
  #continueElsewhere({ operation: { key } }: Request): void {
    const held = this.#held.get(key);
    if (held !== undefined) this.#next = { kind: 'release', key, owner: held.owner };
    this.#options.counts.unknown += 1;
    this.#leave();
    this.#goOn(0);
  }

  #disconnect(): void {
    this.#socket?.close();
    this.#leave();
  }

  #leave(): void {
    this.#connection += 1;
    this.#pendingSince = -1;
    this.#socket = undefined;
    this.#nodeId = undefined;
  }
}

/** Returns how many clients may hold the lock at the same time, including this one. */
export function ownerCountMaxOf(operation: Operation): number {
  if (operation.kind !== 'acquire' && operation.kind !== 'extend') return 1;
  if (operation.sharing === 'SHARED') return Number.POSITIVE_INFINITY;
  return operation.sharing === 'LIMIT' ? permitCount : 1;
}
