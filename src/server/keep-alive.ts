import type { Socket } from 'node:net';
import type { Logger } from 'pino';
import { LineLimiter } from '../base/line-limiter.ts';
import { keyOf, readBacklogs } from './tcp-table.ts';

interface KeepAliveOptions {
  /** Returns `tcp-keepalive`; 0: off. */
  readonly seconds: () => number;
  readonly log: Pick<Logger, 'warn'>;
  /** Tests replace the kernel and the clock. */
  readonly readBacklogs?: typeof readBacklogs;
  readonly monotonicMs?: () => number;
}

/** What is known about the data that was sent on a connection. */
interface Watch {
  /** Whether the socket's owner reports its traffic; see `follow`. */
  isFollowed: boolean;
  readBytes: number;
  writtenBytes: number;
  /** How many more checks must find nothing unacknowledged. A changing table can omit a row. */
  dueCheckCount: number;
  outage: Outage | undefined;
}

/** A time in which the client's machine has answered no packet. */
interface Outage {
  readonly sinceMs: number;
  checkedAtMs: number;
  /** The number of retransmissions or window probes without an answer. */
  attemptCount: number;
  /** Whether one of them was sent after the time that an outage may last. */
  wasTriedOverdue: boolean;
}

/**
 * Closes the connections of machines that are gone, after `tcp-keepalive` plus ten seconds.
 *
 * The kernel does that for idle connections. But it sends no keepalive probes while data is
 * unacknowledged, and Linux retransmits for 15 minutes. Node.js can't set TCP_USER_TIMEOUT, which
 * would also close the connection of a live client that doesn't read. So this class looks up the
 * kernel's count of unanswered attempts, on the systems that show it.
 */
export class KeepAlive {
  readonly #options: Required<KeepAliveOptions>;
  readonly #limiter: LineLimiter;
  readonly #watches = new Map<Socket, Watch>();
  /** The watches that a check visits. */
  readonly #active = new Map<Socket, Watch>();
  #seconds: number;
  #timer: NodeJS.Timeout | undefined;
  #checkedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: KeepAliveOptions) {
    this.#options = { readBacklogs, monotonicMs: () => performance.now(), ...options };
    this.#limiter = new LineLimiter(this.#options.monotonicMs);
    this.#seconds = options.seconds();
  }

  /** Watches an accepted connection until it closes. With TLS, this is the socket below it. */
  add(socket: Socket): void {
    if (this.#seconds > 0) setKeepAlive(socket, this.#seconds);
    // The socket is new, so whatever it has written is a change.
    const watch: Watch = {
      isFollowed: false,
      readBytes: 0,
      writtenBytes: 0,
      dueCheckCount: 0,
      outage: undefined,
    };
    this.#watches.set(socket, watch);
    this.#active.set(socket, watch);
    socket.once('close', () => {
      this.#watches.delete(socket);
      this.#active.delete(socket);
    });
    if (this.#timer === undefined) this.#checkLater();
  }

  /**
   * Lets the checks skip an added socket while it is idle. Returns a function that the caller must
   * call for each write, and also for each read: a check that found an old read only after a write
   * would take it for a sign of life.
   */
  follow(socket: Socket): () => void {
    const watch = this.#watches.get(socket);
    if (watch === undefined) return () => undefined;
    watch.isFollowed = true;
    return () => {
      if (watch.dueCheckCount === 0 && !socket.destroyed) this.#active.set(socket, watch);
    };
  }

  /** Looks for dead connections, unless the last check is too recent. Never rejects. */
  async check(): Promise<void> {
    const { monotonicMs } = this.#options;
    this.#followSetting();
    const pauseMs = Math.min((this.#seconds * 1000) / checksPerKeepAlive, pauseMsMax);
    if (this.#seconds === 0 || monotonicMs() - this.#checkedAtMs < pauseMs) return;
    this.#checkedAtMs = monotonicMs();
    const silent = this.#findSilent();
    if (silent.length === 0) return;
    const backlogs = await this.#options.readBacklogs();
    for (const [socket, watch] of silent) {
      // Skip a connection that has closed, or received data, while the table was read.
      if (socket.destroyed || socket.bytesRead !== watch.readBytes) continue;
      const attemptCount = backlogs.get(keyOf(socket));
      watch.dueCheckCount = attemptCount === undefined ? watch.dueCheckCount - 1 : cleanCheckCount;
      if (this.#isDead(watch, attemptCount ?? 0)) this.#close(socket);
    }
  }

  #checkLater(): void {
    this.#timer = setTimeout(async () => {
      await this.check();
      this.#timer = undefined;
      if (this.#watches.size > 0) this.#checkLater();
    }, pauseMsMin).unref();
  }

  /** Applies CONFIG SET to open connections, so that an operator can get rid of a dead holder. */
  #followSetting(): void {
    const seconds = this.#options.seconds();
    if (seconds === this.#seconds) return;
    this.#seconds = seconds;
    for (const [socket, watch] of this.#watches) {
      watch.outage = undefined;
      setKeepAlive(socket, seconds);
    }
  }

  /** Returns the connections that may have unacknowledged data, and have sent nothing lately. */
  #findSilent(): readonly (readonly [Socket, Watch])[] {
    const silent: (readonly [Socket, Watch])[] = [];
    for (const [socket, watch] of this.#active) {
      const { bytesRead, bytesWritten } = socket;
      if (bytesWritten !== watch.writtenBytes) watch.dueCheckCount = cleanCheckCount;
      if (bytesRead !== watch.readBytes) watch.outage = undefined;
      else if (watch.dueCheckCount > 0) silent.push([socket, watch]);
      watch.readBytes = bytesRead;
      watch.writtenBytes = bytesWritten;
      if (watch.isFollowed && watch.dueCheckCount === 0) this.#active.delete(socket);
    }
    return silent;
  }

  /**
   * The kernel doubles its pauses, so it may not have tried since the network came back. An attempt
   * must therefore have failed that was made later than keepalive would have given up.
   */
  #isDead(watch: Watch, attemptCount: number): boolean {
    const nowMs = this.#options.monotonicMs();
    const { outage } = watch;
    if (outage === undefined || attemptCount < outage.attemptCount) {
      const started = { sinceMs: nowMs, checkedAtMs: nowMs, attemptCount, wasTriedOverdue: false };
      watch.outage = attemptCount === 0 ? undefined : started;
      return false;
    }
    // Such an attempt counts from the check after it was seen, so that its answer has had time.
    const isDead =
      outage.wasTriedOverdue && nowMs - outage.sinceMs >= this.#seconds * 1000 + probingMs;
    const isOverdue = outage.checkedAtMs - outage.sinceMs >= outageMsMax;
    const hasTried = attemptCount > outage.attemptCount && attemptCount >= attemptCountMin;
    outage.wasTriedOverdue ||= isOverdue && hasTried;
    outage.attemptCount = attemptCount;
    outage.checkedAtMs = nowMs;
    return isDead;
  }

  #close(socket: Socket): void {
    const client = socket.remoteAddress ?? '';
    const message = "closed a connection: the client's machine has stopped acknowledging data";
    const suppressed = this.#limiter.admit(client, message);
    if (suppressed !== undefined) this.#options.log.warn({ client, suppressed }, message);
    socket.destroy(Object.assign(new Error(message), { code: 'ETIMEDOUT' }));
  }
}

/** After the idle time, Node.js has the kernel send ten probes, a second apart. */
const probingMs = 10_000;

/** Those probes tolerate an outage of nine seconds. An outage is noticed up to two seconds late. */
const outageMsMax = 9_000;

/** Fewer failures in a row also happen on a link that only loses many packets. */
const attemptCountMin = 3;

const cleanCheckCount = 2;

/** A check reads the row of every socket on the machine, so a long keepalive gets few checks. */
const checksPerKeepAlive = 30;
const pauseMsMin = 1_000;
const pauseMsMax = 10_000;

/** Linux ignores a longer time than 32,767 s, and then uses its own default. */
function setKeepAlive(socket: Socket, seconds: number): void {
  socket.setKeepAlive(seconds > 0, Math.min(seconds, 32_767) * 1000);
}
