import { TurnLoop, type TurnLoopClock, type TurnLoopOptions } from '../../src/node/turn-loop.ts';
import { Horizon } from '../../src/scheduler/horizon.ts';
import { Turn, type TurnOptions } from '../../src/scheduler/turn.ts';

/** A clock that advances only by the time that the test assigns to commands. */
export class StillClock implements TurnLoopClock {
  micros = 0;
  /** Returns the time that passes before the next `update`. */
  nextMicros: () => number = () => 0;

  readonly #nowMs: () => number;

  /** @param nowMs the time of leases and deadlines, which commands don't advance */
  constructor(nowMs: () => number = () => 0) {
    this.#nowMs = nowMs;
  }

  get monotonicMs(): number {
    return this.#nowMs();
  }

  update(): void {
    this.micros += this.nextMicros();
  }

  peekMicros(): number {
    return this.micros;
  }
}

/** Returns a turn whose `requestEnd` does nothing, unless the options override it. */
export function turnBy(clock: TurnLoopClock, options: Partial<TurnOptions> = {}): Turn {
  const never = () => false;
  return new Turn({
    clock,
    horizon: new Horizon(0, 0),
    isFull: never,
    requestEnd: () => {},
    ...options,
  });
}

/** The deliveries of a server whose tests have no subscribers or monitors. */
export const noDeliveries = turnBy(new StillClock()).deliveries;

/** Returns a loop that notices no pauses, so that a test can move its clock by any amount. */
export function loopBy(clock: TurnLoopClock, defer: TurnLoopOptions['defer']): TurnLoop {
  return new TurnLoop({ clock, defer, tickMs: Number.POSITIVE_INFINITY });
}
