import { Connection, isRefusal, NoReply, type PlainReply } from '../../harness/connection.ts';
import { elapse, monotonicMs } from '../../harness/elapse.ts';
import { extendScript, parseHolder } from '../../harness/lease-commands.ts';
import type { Prng } from '../../harness/prng.ts';
import { releaseScript } from '../../harness/request.ts';
import type { NodePlace } from '../cluster.ts';
import type { PauseBook, Sending } from '../pause-book.ts';

/** A command and its outcome, as `model.go` reads them. */
export interface Call extends Omit<Request, 'args'> {
  readonly sentMicros: number;
  readonly answeredMicros: number;
  /** Absent if the outcome is unknown. */
  readonly result?: Result;
}

interface Result {
  readonly ok: boolean;
  readonly owner?: string;
  /** A token, or the value of a counter. */
  readonly number?: number;
}

interface Request {
  readonly kind: 'acquire' | 'extend' | 'release' | 'read' | 'increment' | 'count';
  readonly key: string;
  readonly owner?: string;
  readonly args: readonly string[];
}

/** Locks outlast the run, so the model needs no clock. */
const ttlMs = `${24 * 3_600_000}`;
const keysPerKind = 4;
/** Each open call doubles the search, so a key is replaced after this many. */
const unknownMax = 3;
const connectMs = 500;
const replyMsMax = 20_000;

/** Clients on all nodes that use a few locks and counters, and what they observe. */
export class History {
  readonly calls: Call[] = [];
  readonly #places: readonly NodePlace[];
  readonly #pauses: PauseBook;
  readonly #prng: Prng;
  readonly #unknownCounts = new Map<string, number>();
  #keys: string[] = [];
  #lastName = 0;
  #isStopping = false;

  constructor(places: readonly NodePlace[], pauses: PauseBook, prng: Prng) {
    this.#places = places;
    this.#pauses = pauses;
    this.#prng = prng;
  }

  /** Runs clients on new keys for as long as `during` takes. */
  async record(clientCount: number, during: () => Promise<void>): Promise<void> {
    this.#keys = ['lock', 'counter'].flatMap((kind) =>
      Array.from({ length: keysPerKind }, () => this.#newName(kind)),
    );
    this.#isStopping = false;
    const clients = Array.from({ length: clientCount }, () => this.#runClient());
    const round = during().finally(() => {
      this.#isStopping = true;
    });
    const results = await Promise.allSettled([round, ...clients]);
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  /** Reads every key once more, so that a later fault can't undo a change unnoticed. */
  async readAll(): Promise<void> {
    const connection = await Connection.tryOpen(this.#prng.pick(this.#places), replyMsMax);
    for (const key of new Set(this.calls.map((call) => call.key))) {
      const result = connection && (await this.#send(connection, readOf(key)));
      if (result === undefined) throw new Error(`${key} could not be read at the end`);
    }
    connection?.close();
  }

  async #runClient(): Promise<void> {
    const prng = this.#prng;
    /** The owners that this client may hold locks as. */
    const owners = new Map<string, string>();
    let connection: Connection | undefined;
    let place: NodePlace | undefined;
    let previousMs = monotonicMs();
    while (!this.#isStopping) {
      await elapse(prng.between(1, 10));
      if (connection === undefined || place === undefined) place = prng.pick(this.#places);
      connection ??= await Connection.tryOpen(place, connectMs);
      if (connection === undefined) continue;
      const key = prng.pick(this.#keys);
      const request = isLock(key) ? this.#nextForLock(key, owners.get(key)) : nextCount(key, prng);
      const sending = { nodeId: place.nodeId, sentAtMs: monotonicMs(), previousMs };
      previousMs = sending.sentAtMs;
      const result = await this.#send(connection, request, sending);
      const { kind, owner = '' } = request;
      if (kind === 'acquire' && result?.ok !== false) owners.set(key, owner);
      if (kind === 'release' && result !== undefined) owners.delete(key);
      // Frees a lock that an acquisition with an unknown outcome may have left behind.
      if (result?.owner !== undefined && !owners.has(key) && prng.oneIn(10)) {
        owners.set(key, result.owner);
      }
      if (result !== undefined) continue;
      connection.close();
      connection = undefined;
    }
    connection?.close();
  }

  #nextForLock(key: string, held: string | undefined): Request {
    const prng = this.#prng;
    if (prng.oneIn(5)) return readOf(key);
    const owner = held ?? this.#newName('owner');
    const either = (kind: Request['kind'], ...commands: (readonly string[])[]): Request => {
      return { kind, key, owner, args: prng.pick(commands) };
    };
    if (held === undefined) {
      const klock = ['KLOCK', key, owner, ttlMs];
      const set = ['SET', key, owner, 'NX', 'PX', ttlMs];
      return either('acquire', klock, [...klock, 'WAIT', '100'], set);
    }
    const script = (source: string) => ['EVAL', source, '1', key, owner, ttlMs];
    return prng.oneIn(3)
      ? either('extend', ['KEXTEND', key, owner, ttlMs], script(extendScript))
      : either('release', ['KUNLOCK', key, owner], script(releaseScript).slice(0, -1));
  }

  /** Returns undefined if the command was refused, or its outcome is unknown. */
  async #send(
    connection: Connection,
    request: Request,
    sending?: Sending,
  ): Promise<Result | undefined> {
    const { args, ...call } = request;
    const sentAtMs = monotonicMs();
    const reply = await connection.ask(args, replyMsMax).catch((failure: unknown) => {
      if (failure instanceof NoReply) return new Error('UNCERTAIN there was no reply');
      throw failure;
    });
    const datedMs = sending ? this.#pauses.date(sending, args, reply) : sentAtMs;
    const sentMicros = Math.floor(datedMs * 1_000);
    const times = { sentMicros, answeredMicros: Math.ceil(monotonicMs() * 1_000) };
    if (!(reply instanceof Error)) {
      const result = resultOf(request, reply);
      this.calls.push({ ...call, ...times, result });
      return result;
    }
    // These errors promise that the command had no effect, so the history omits it.
    if (isRefusal(reply)) return undefined;
    if (connection.isRejected) return undefined;
    if (!reply.message.startsWith('UNCERTAIN ')) throw new Error(`${args[0]}: ${reply.message}`);
    if (call.kind === 'read' || call.kind === 'count') return undefined;
    this.calls.push({ ...call, ...times });
    this.#noteUnknown(call.key);
    return undefined;
  }

  #noteUnknown(key: string): void {
    const count = (this.#unknownCounts.get(key) ?? 0) + 1;
    this.#unknownCounts.set(key, count);
    if (count < unknownMax) return;
    const next = this.#newName(isLock(key) ? 'lock' : 'counter');
    this.#keys = this.#keys.map((each) => (each === key ? next : each));
  }

  #newName(kind: string): string {
    this.#lastName += 1;
    return `${kind}:${this.#lastName}`;
  }
}

function isLock(key: string): boolean {
  return key.startsWith('lock:');
}

function readOf(key: string): Request {
  return isLock(key)
    ? { kind: 'read', key, args: ['KGET', key] }
    : { kind: 'count', key, args: ['GET', key] };
}

function nextCount(key: string, prng: Prng): Request {
  if (prng.oneIn(5)) return readOf(key);
  const script = ['EVAL', 'return redis.call("INCR", KEYS[1])', '1', key];
  return { kind: 'increment', key, args: prng.oneIn(3) ? script : ['INCR', key] };
}

function resultOf({ kind, args: [name] }: Request, reply: PlainReply): Result {
  if (reply === null || reply === 0) return { ok: false };
  if (kind === 'read') {
    const { owner, token } = parseHolder(reply);
    return { ok: true, owner, number: token };
  }
  const hasNumber = ['increment', 'count'].includes(kind) || name === 'KLOCK' || name === 'KEXTEND';
  return hasNumber ? { ok: true, number: Number(reply) } : { ok: true };
}
