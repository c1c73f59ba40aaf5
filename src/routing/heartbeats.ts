import type { SessionPort } from '../commands/context.ts';
import type { WaitClock } from '../partition/log-clock.ts';

/** The last sign of life from a connection. */
interface Heard {
  /** The tick that noticed it, so the client has been silent for no less than the time since. */
  atMs: number;
  /** The tick at which the connection was last asked. */
  askedAtMs: number;
}

/**
 * Measures how long the holders of locks with `HEARTBEAT` have been silent. Only time in which the
 * node would have heard them counts: not a pause of the process, and not the time in which a client
 * waits for a reply; see `SessionPort.takeSignOfLife`.
 */
export class Heartbeats {
  readonly #clock: WaitClock;
  readonly #heard = new Map<SessionPort, Heard>();

  constructor(clock: WaitClock) {
    this.#clock = clock;
  }

  /**
   * Returns the silence up to the previous call, which must be one tick ago. After a long turn,
   * timers run before sockets are read, so a heartbeat may have arrived since then.
   */
  measureSilenceMs(session: SessionPort): number {
    const { nowMs } = this.#clock;
    const heard = this.#heard.get(session);
    if (session.connection.takeSignOfLife() || heard === undefined) {
      this.#heard.set(session, { atMs: nowMs, askedAtMs: nowMs });
      return 0;
    }
    const silenceMs = heard.askedAtMs - heard.atMs;
    heard.askedAtMs = nowMs;
    return silenceMs;
  }

  /** Starts over, because the connection has acquired a lock, or has none left. */
  forget(session: SessionPort): void {
    this.#heard.delete(session);
  }
}
