import { encodeText } from '../base/lossless-text.ts';
import { slotOf } from '../keyspace/slot.ts';
import { addPrefix, removePrefix, type Words } from './command-keys.ts';
import { Connection, connectMsDefault, type Unanswered } from './connection.ts';
import { ClusterDownError } from './errors.ts';
import { Failures, isLate, isMistake, isTemporary } from './failures.ts';
import { joinAddress, type Settings } from './settings.ts';

export interface RequestOptions {
  /** Any key of the command. Its partition determines the node. */
  readonly key: string;
  /** After this time without a reply, the promise rejects. */
  readonly limitMs: number;
  /** After this time without a reply, another node gets the command too. */
  readonly patienceMs?: number;
  readonly signal?: AbortSignal | undefined;
  /** The node to try first, instead of the leader. */
  readonly first?: Node | undefined;
  /** Called for each further reply after the promise has settled. */
  readonly onFurtherReply?: () => void;
  /** Never sends the command again if it may have run. */
  readonly isAtMostOnce?: boolean;
  /** Collects the copies of the command that have no reply yet. */
  readonly unanswered?: Unanswered | undefined;
  /** Rejects after the error `LATE`, instead of sending the command again. */
  readonly failsIfLate?: boolean;
}

export interface Answer {
  readonly reply: unknown;
  /** `performance.now()` just before the command with this reply was sent. */
  readonly sentAtMs: number;
  /** Whether the command was sent several times, so that an earlier one may have taken effect. */
  readonly isRepeated: boolean;
}

/** A command that waits on its own connection. */
export interface Wait {
  readonly node: Node;
  /** Aborts when the wait is over, for whatever reason. */
  readonly ended: AbortSignal;
  /** Whether the wait is over, or may be without a reply, because its node has failed since. */
  readonly isLost: boolean;
  /** Leaves the queue. Does nothing if the wait is already over. */
  cancel(): void;
}

export interface Node {
  readonly address: string;
  connection: Connection | undefined;
  /** Connections for commands that wait. */
  readonly idle: Connection[];
  /** Until then, prefer other nodes, because this one failed. */
  avoidUntilMs: number;
  standing: (typeof standings)[number];
  /** The time that a probe may take. It doubles if the node can be reached, but only slowly. */
  probeMs: number;
}

/**
 * How promising a node is, best first. An `announced` address has never replied, and behind NAT it
 * never will. An `unconfirmed` one was configured or has replied, but not since its last failure.
 */
const standings = ['working', 'unconfirmed', 'announced'] as const;

interface SlotRange {
  readonly first: number;
  readonly last: number;
  readonly leader: Node;
}

/** An element of the reply to `CLUSTER SLOTS`. The first node is the leader. */
type SlotRangeReply = [first: number, last: number, ...nodes: [host: string, port: number][]];

/** After this time without a reply, the next node is tried in addition. */
export const patienceMsMax = 1_000;

/** The next node is tried sooner if a node's name is slow, because nothing was sent yet. */
const lookupPatienceMs = 250;

/** A server that works replies within four seconds, even while it has no leader. */
const replyMsDefault = 5_000;

/** Pauses between attempts are random, so that clients don't retry at the same time. */
export const randomPauseMs = (): number => 50 + Math.random() * 150;

const avoidMs = 1_000;

const probeMsMax = 8_000;

const connectMsMax = 60_000;

const refreshMs = { usual: 10_000, afterFailure: 500 };

/** With a longer delay, Node's timers would fire immediately. */
export const timerMsMax = 2 ** 31 - 1;

/** Keeps the process alive until the work is done. Neither a lock nor an idle connection does. */
export async function stayAlive<Result>(work: () => Promise<Result> | Result): Promise<Result> {
  const timer = setInterval(() => {}, timerMsMax);
  try {
    return await work();
  } finally {
    clearInterval(timer);
  }
}

/** Resolves after `ms`, or as soon as one of the signals aborts. */
export function pause(ms: number, ...signals: readonly (AbortSignal | undefined)[]): Promise<void> {
  return new Promise((resolve) => {
    const finish = () => {
      clearTimeout(timer);
      for (const signal of signals) signal?.removeEventListener('abort', finish);
      resolve();
    };
    const timer = setTimeout(finish, Math.min(ms, timerMsMax));
    for (const signal of signals) signal?.addEventListener('abort', finish);
    if (signals.some((signal) => signal?.aborted)) finish();
  });
}

/**
 * Sends commands to the leaders of their partitions, and to other nodes if those don't reply. Every
 * node can forward every command. Only this class sees the prefix of keys.
 *
 * Unless `isAtMostOnce` is set, a command may be sent several times.
 */
export class Nodes {
  /** How long to wait for a reply, unless the caller has its own deadline. */
  readonly replyMsMax: number;
  readonly #settings: Partial<Settings>;
  readonly #prefix: string;
  readonly #configured: readonly string[];
  readonly #nodes = new Map<string, Node>();
  /** Includes stuck connections that were replaced. */
  #connections: readonly Connection[] = [];
  /** The connections of commands that wait. */
  readonly #waiting = new Set<Connection>();
  #slots: readonly SlotRange[] = [];
  #refreshAtMs = 0;
  #isClosed = false;

  /** @param addresses at least one; the nodes tell the client about all others */
  constructor(addresses: readonly string[], settings: Partial<Settings>) {
    this.#settings = settings;
    this.#prefix = settings.keyPrefix ?? '';
    this.replyMsMax = settings.timeoutMs ?? replyMsDefault;
    this.#configured = addresses;
    for (const address of addresses) this.#nodeAt(address);
  }

  /**
   * Sends a command until a node replies. It repeats a failed attempt at once, and then every 50 to
   * 200 ms.
   *
   * @throws ReplyError at once if a retry can't help; FencepostError BAD_OPTION if the settings
   *   are wrong for a node; at the end of `limitMs`, the last failure or FencepostError NO_REPLY
   */
  request(words: Words, options: RequestOptions): Promise<Answer> {
    const args = addPrefix(words, this.#prefix);
    const failures = new Failures(this.#configured, this.#nodes.size);
    return new Promise((resolve, reject) => {
      const request = new PendingRequest({ words, args, options, failures, resolve, reject });
      if (request.state === 'open') void this.#attempt(request);
    });
  }

  /** Sends a command that may wait for longer, such as `KLOCK … WAIT`, on its own connection. */
  wait(words: Words, key: string): Wait {
    const node = this.#choose(key);
    const idle = node.idle.splice(0).filter(({ isOpen }) => isOpen);
    const connection = idle.pop() ?? this.#connect(node);
    node.idle.push(...idle);
    this.#waiting.add(connection);
    const end = new AbortController();
    const finish = () => {
      end.abort();
      if (this.#waiting.delete(connection)) node.idle.push(connection);
    };
    const fail = async () => {
      if (!connection.isOpen && this.#waiting.delete(connection)) this.#avoid(node);
      await pause(randomPauseMs());
      finish();
    };
    void connection.send(addPrefix(words, this.#prefix)).then(finish, fail);
    return {
      node,
      ended: end.signal,
      get isLost() {
        return end.signal.aborted || node.avoidUntilMs > performance.now();
      },
      cancel: () => {
        // The connection of a wait that is over can be used again.
        if (this.#waiting.delete(connection)) connection.close();
      },
    };
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  close(): void {
    this.#isClosed = true;
    for (const connection of this.#connections) connection.close();
  }

  /** Tries one node. If that takes too long, the next attempt runs in addition. */
  async #attempt(request: PendingRequest): Promise<void> {
    const { words, options, failures } = request.parts;
    const node = this.#choose(options.key, request.attemptCount === 0 ? options.first : undefined);
    request.attemptCount += 1;
    const moveOn = (): void => {
      clearTimeout(timer);
      this.#avoid(node);
      void this.#attempt(request);
    };
    const timer = setTimeout(moveOn, options.patienceMs ?? patienceMsMax);
    request.retryTimer = timer;
    let sentAtMs: number | undefined;
    try {
      const connection = this.#connectionTo(node);
      if (!connection.isReady) {
        if (request.opening.has(connection)) return;
        const isLatest = (): boolean => request.retryTimer === timer && request.mayRetry;
        await open(connection, request.opening, () => isLatest() && moveOn());
        prefer(node, connection);
        request.retryTimer.refresh();
      }
      // Several attempts may be connecting. A release is still of use after its time is up.
      if (options.isAtMostOnce ? !request.mayRetry : request.state === 'answered') return;
      sentAtMs = performance.now();
      const reply = removePrefix(await request.send(connection), words, this.#prefix);
      trust(node, connection);
      request.answer(reply, sentAtMs);
    } catch (failure) {
      if (!this.#isClosed && (isTemporary(failure) || isMistake(failure))) this.#avoid(node);
      // While the only copy is in flight, only its own failure counts.
      if (request.state !== 'open' || (failures.isInFlight && sentAtMs === undefined)) return;
      const isFinal = this.#isClosed || endsRequest(failure, options);
      const final = isFinal ? failure : failures.add(failure, node.address);
      if (final !== undefined) return request.fail(final);
      clearTimeout(request.retryTimer);
      const pauseMs = request.attemptCount === 1 ? 0 : randomPauseMs();
      request.retryTimer = setTimeout(() => void this.#attempt(request), pauseMs);
    }
  }

  #choose(key: string, first?: Node): Node {
    this.#refreshSlots();
    const slot = slotOf(encodeText(this.#prefix + key).toString('latin1'));
    const range = this.#slots.find(({ first, last }) => first <= slot && slot <= last);
    if (first !== undefined && first.avoidUntilMs <= performance.now()) return first;
    return bestOf([...(range === undefined ? [] : [range.leader]), ...this.#nodes.values()]);
  }

  #connectionTo(node: Node): Connection {
    const { connection } = node;
    // A stuck connection stays open for further replies; see `onFurtherReply`.
    if (connection?.isOpen && !connection.isStuck) return connection;
    node.connection = this.#connect(node);
    return node.connection;
  }

  #connect(node: Node): Connection {
    const login = this.#settings.loginOf?.(node.address) ?? {};
    const connectTimeout = Math.min(Math.max(connectMsDefault, this.replyMsMax), connectMsMax);
    const connection = new Connection(node.address, login, { connectTimeout });
    if (this.#isClosed) connection.close();
    this.#connections = [...this.#connections.filter(({ isOpen }) => isOpen), connection];
    return connection;
  }

  #avoid(node: Node): void {
    const nowMs = performance.now();
    node.avoidUntilMs = nowMs + avoidMs;
    if (node.standing === 'working') node.standing = 'unconfirmed';
    this.#refreshAtMs = Math.min(this.#refreshAtMs, nowMs + refreshMs.afterFailure);
  }

  /** Asks for the current leaders, without waiting for the reply. */
  #refreshSlots(): void {
    if (performance.now() < this.#refreshAtMs) return;
    this.#refreshAtMs = performance.now() + refreshMs.usual;
    const source = bestOf([...this.#nodes.values()]);
    if (source.avoidUntilMs > performance.now()) return;
    this.#connectionTo(source)
      .send(['CLUSTER', 'SLOTS'])
      .then((reply) => this.#readSlots(reply, source))
      .catch((failure) => {
        // Other errors say nothing about the node: a single one has no slots, for example.
        if (failure instanceof ClusterDownError) this.#avoid(source);
      });
  }

  #readSlots(reply: unknown, source: Node): void {
    if (!Array.isArray(reply)) return;
    const listed = new Set(this.#configured);
    const translate = ([host, port]: [string, number]) => {
      const announced = `${host}:${port}`;
      const address = this.#settings.translate?.(announced) ?? announced;
      return address === announced ? joinAddress(host, port) : address;
    };
    this.#slots = reply.map(([first, last, ...nodes]: SlotRangeReply) => {
      const addresses = nodes.filter(([host]) => host).map(translate);
      const [leader = source] = addresses.map((address) => this.#nodeAt(address));
      for (const address of addresses) listed.add(address);
      return { first, last, leader };
    });
    // The connections of removed nodes close once they are idle.
    for (const address of this.#nodes.keys()) {
      if (!listed.has(address)) this.#nodes.delete(address);
    }
    for (const leader of new Set(this.#slots.map(({ leader }) => leader))) {
      if (leader.standing !== 'working') void this.#probe(leader);
    }
  }

  /** Finds out whether a leader's address works, so that no command has to wait for that. */
  async #probe(node: Node): Promise<void> {
    const connection = this.#connect(node);
    // A pending reply would keep the process alive.
    const timer = setTimeout(() => {
      if (connection.hasConnected) node.probeMs = Math.min(2 * node.probeMs, probeMsMax);
      connection.close();
    }, node.probeMs);
    const reply = await connection.send(['CLUSTER', 'SLOTS']).catch(() => undefined);
    clearTimeout(timer);
    if (reply === undefined) return connection.close();
    trust(node, connection);
    if (node.connection !== connection) connection.close();
  }

  #nodeAt(address: string): Node {
    const known = this.#nodes.get(address);
    const standing = this.#configured.includes(address) ? 'unconfirmed' : 'announced';
    const node = known ?? {
      address,
      connection: undefined,
      idle: [],
      avoidUntilMs: 0,
      standing,
      probeMs: patienceMsMax,
    };
    this.#nodes.set(address, node);
    return node;
  }
}

interface RequestParts {
  /** The command without and with the prefix of its keys. */
  readonly words: Words;
  readonly args: Words;
  readonly options: RequestOptions;
  readonly failures: Failures;
  readonly resolve: (answer: Answer) => void;
  readonly reject: (failure: unknown) => void;
}

/** The state that the attempts of one request share. */
class PendingRequest {
  readonly parts: RequestParts;
  /** The connections that the attempts are waiting for. */
  readonly opening = new Set<Connection>();
  /** The promise is settled unless this is `open`. A `failed` request may still be answered. */
  state: 'open' | 'failed' | 'answered' = 'open';
  attemptCount = 0;
  /** Starts the next attempt. */
  retryTimer: NodeJS.Timeout | undefined;
  #sentCount = 0;
  readonly #limitTimer: NodeJS.Timeout;
  readonly #abort = (): void => this.fail(this.parts.options.signal?.reason);

  constructor(parts: RequestParts) {
    const { limitMs, signal } = parts.options;
    this.parts = parts;
    const giveUp = (): void => {
      const slowSteps = [...this.opening].flatMap((each) => each.findSlowStep() ?? []);
      if (this.state === 'open') this.fail(parts.failures.after(limitMs, slowSteps));
    };
    // If the process was suspended, the reply may already be in the socket: read it first. Timers
    // can be a millisecond early.
    const timerMs = Math.min(Math.ceil(limitMs) + 1, timerMsMax);
    this.#limitTimer = setTimeout(() => setImmediate(giveUp), timerMs);
    signal?.addEventListener('abort', this.#abort);
    if (signal?.aborted) this.#abort();
  }

  get mayRetry(): boolean {
    return this.state === 'open' && !this.parts.failures.isInFlight;
  }

  send(connection: Connection): Promise<unknown> {
    const { args, options, failures } = this.parts;
    if (options.isAtMostOnce) {
      failures.isInFlight = true;
      clearTimeout(this.retryTimer);
    }
    this.#sentCount += 1;
    return options.unanswered?.send(connection, args) ?? connection.send(args);
  }

  answer(reply: unknown, sentAtMs: number): void {
    const wasOpen = this.state === 'open';
    this.#settle('answered');
    if (wasOpen) this.parts.resolve({ reply, sentAtMs, isRepeated: this.#sentCount > 1 });
    else this.parts.options.onFurtherReply?.();
  }

  fail(failure: unknown): void {
    this.#settle('failed');
    this.parts.reject(failure);
  }

  #settle(state: 'failed' | 'answered'): void {
    this.state = state;
    clearTimeout(this.retryTimer);
    clearTimeout(this.#limitTimer);
    this.parts.options.signal?.removeEventListener('abort', this.#abort);
  }
}

function endsRequest(failure: unknown, { unanswered, failsIfLate }: RequestOptions): boolean {
  return unanswered?.isAbandoned === true || (failsIfLate === true && isLate(failure));
}

/** Waits for the login. Meanwhile, `opening` contains the connection. */
async function open(
  connection: Connection,
  opening: Set<Connection>,
  onSlowLookup: () => void,
): Promise<void> {
  opening.add(connection);
  const timer = setTimeout(() => connection.isLookingUp && onSlowLookup(), lookupPatienceMs);
  try {
    await connection.open();
  } finally {
    clearTimeout(timer);
    opening.delete(connection);
  }
}

/** Keeps the first connection that works, even if a newer one was meant to replace it. */
function prefer(node: Node, connection: Connection): void {
  if (node.connection?.isReady !== true) node.connection = connection;
}

function trust(node: Node, connection: Connection): void {
  prefer(node, connection);
  node.avoidUntilMs = 0;
  node.standing = 'working';
}

/** Returns the first of the nodes that are most likely to reply. */
function bestOf(nodes: readonly Node[]): Node {
  const nowMs = performance.now();
  const delayOf = (node: Node) => Math.max(0, node.avoidUntilMs - nowMs);
  return nodes.reduce((best, node) => {
    const difference =
      delayOf(node) - delayOf(best) ||
      standings.indexOf(node.standing) - standings.indexOf(best.standing) ||
      node.avoidUntilMs - best.avoidUntilMs;
    return difference < 0 ? node : best;
  });
}
