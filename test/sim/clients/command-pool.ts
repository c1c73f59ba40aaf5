import type { Reply } from '../../../src/resp/reply.ts';
import type { Span } from '../checkers/reply-checker.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

/** Follows one command from the pool to a node, and back. */
export interface PoolEvents {
  /** Called whenever the pool writes the command to a connection. */
  sent(): void;
  /** Called for each reply, even to a duplicate of which the application doesn't know. */
  replied(reply: Reply, span: Span): void;
  /** Called at most once, with the application's reply; undefined if its connection has failed. */
  settled(reply: Reply | undefined): void;
}

interface Member {
  readonly connection: ClientConnection;
  readonly pending: Set<PoolEvents['settled']>;
}

const connectionCount = 3;
const delaysMsMax = [5, 100, 1_500, 8_000];

/**
 * A library's pool, with the habits of proxies: each command takes a random connection to any node,
 * and may be held back or sent again much later, even after its process has died.
 */
export class CommandPool {
  readonly #options: ConnectionOptions;
  readonly #members: readonly Member[];
  /** How often each of these happens to a command; 0 for never. */
  readonly #delayOneIn: number;
  readonly #duplicateOneIn: number;
  readonly #hangUpOneIn: number;

  constructor(options: ConnectionOptions) {
    const { prng } = options;
    this.#options = options;
    this.#members = Array.from({ length: connectionCount }, () => {
      const connection = new ClientConnection(options, { lost: () => fail(member) });
      const member: Member = { connection, pending: new Set() };
      return member;
    });
    // Only a punctual process keeps its turn, so most pools delay nothing but duplicates.
    const isPunctual = !prng.oneIn(3);
    this.#delayOneIn = isPunctual ? 0 : prng.pick([4, 20]);
    this.#hangUpOneIn = isPunctual ? 0 : 30;
    this.#duplicateOneIn = prng.pick([3, 10]);
  }

  send(args: readonly string[], events: PoolEvents): void {
    const { prng, scheduler } = this.#options;
    const later = (each: PoolEvents): void => {
      scheduler.after(prng.below(1_000 * prng.pick(delaysMsMax)), () => this.#write(args, each));
    };
    if (this.#happens(this.#duplicateOneIn)) later({ ...events, settled: () => undefined });
    if (this.#happens(this.#delayOneIn)) later(events);
    else this.#write(args, events);
  }

  close(): void {
    for (const member of this.#members) hangUp(member);
  }

  nodeDied(nodeId: number): void {
    for (const { connection } of this.#members) connection.nodeDied(nodeId);
  }

  #write(args: readonly string[], { sent, replied, settled }: PoolEvents): void {
    const { prng, scheduler } = this.#options;
    const member = prng.pick(this.#members);
    const { connection, pending } = member;
    if (!connection.connect()) return settled(undefined);
    pending.add(settled);
    sent();
    connection.ask(args, (reply, span) => {
      pending.delete(settled);
      replied(reply, span);
      settled(reply);
    });
    if (!this.#happens(this.#hangUpOneIn)) return;
    scheduler.after(prng.below(1_000 * prng.pick([4, 1_000])), () => hangUp(member));
  }

  #happens(oneIn: number): boolean {
    return oneIn > 0 && this.#options.prng.oneIn(oneIn);
  }
}

function hangUp(member: Member): void {
  member.connection.disconnect();
  fail(member);
}

function fail({ pending }: Member): void {
  const failed = [...pending];
  pending.clear();
  for (const settled of failed) settled(undefined);
}
