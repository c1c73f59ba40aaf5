import { type LinkConnection, sockets } from '../../../src/client/connection/connection.ts';
import { type Runtime, runtime, type Timer, timerMsMax } from '../../../src/client/runtime.ts';
import type { Prng } from '../../harness/prng.ts';
import type { Scheduler } from '../world/scheduler.ts';

export interface AppProcessOptions {
  readonly scheduler: Scheduler;
  readonly prng: Prng;
  /** Mocked timers still fire, because the test advances them, but keep no process alive. */
  readonly hasMockedTimers: boolean;
  readonly connect: (address: string, database: number) => LinkConnection;
  /** Called before each event. Its microtasks must run before the next one. */
  readonly onEvent: () => void;
}

/** The phases of Node's event loop, in the order in which they run after a pause. */
const phases = ['microtasks', 'timers', 'poll', 'check'] as const;

type Phase = (typeof phases)[number];

/** A client notices a suspension within this time. */
const noticeMicros = 250_000;

/** The process whose event is running. All its microtasks run before any other event. */
let current: AppProcess | undefined;

/**
 * Runs the client's code on simulated processes.
 *
 * @returns the function that restores the real timers and sockets
 */
export function replaceRuntime(scheduler: Scheduler): () => void {
  const [realRuntime, realSockets] = [{ ...runtime }, { ...sockets }];
  const running = (): AppProcess => {
    if (current === undefined) throw new RangeError('the client runs outside of a process');
    return current;
  };
  const simulated: Runtime = {
    nowMs: () => scheduler.nowMs,
    random: () => running().options.prng.u32() / 2 ** 32,
    uuid: () => running().uuid(),
    processName: () => 'host:1',
    after: (ms, action) => running().after(ms, action, true),
    afterMockable: (ms, action) => running().after(ms, action, !running().options.hasMockedTimers),
    afterPoll: (action) => running().soon('check', action),
    afterMicrotasks: (action) => running().soon('microtasks', action),
    onExit: () => () => undefined,
  };
  Object.assign(runtime, simulated);
  sockets.open = (address, { database = 0 }) => running().options.connect(address, database);
  return () => {
    Object.assign(runtime, realRuntime);
    Object.assign(sockets, realSockets);
    current = undefined;
  };
}

/** The event loop of an application, in virtual time. It can be frozen, as by SIGSTOP. */
export class AppProcess {
  readonly options: AppProcessOptions;
  /** The client's timers and sockets that keep the process alive. */
  readonly handles = new Set<object>();
  /** Identifies the call that has generated an owner last. */
  lastUuid = '';
  /** The end of the last pause, which is in the future while the process is frozen. */
  frozenUntilMicros = Number.NEGATIVE_INFINITY;
  #backlog: { readonly phase: Phase; readonly action: () => void }[] | undefined;
  #suspendedMicros = 0;

  constructor(options: AppProcessOptions) {
    this.options = options;
  }

  get isFrozen(): boolean {
    return this.#backlog !== undefined;
  }

  uuid(): string {
    const words = Array.from({ length: 4 }, () => this.options.prng.u32());
    const digits = words.map((word) => word.toString(16).padStart(8, '0')).join('');
    this.lastUuid = digits.replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
    return this.lastUuid;
  }

  /** Like `setTimeout`. */
  after(ms: number, action: () => void, mayKeepAlive = false): Timer {
    let isOver = false;
    const delayMicros = Math.max(1, Math.min(ms, timerMsMax)) * 1_000;
    const dueMicros = this.#timerMicros + delayMicros;
    const fire = (): void => {
      if (isOver) return;
      const leftMicros = dueMicros - this.#timerMicros;
      if (leftMicros >= 1) {
        event = this.schedule(leftMicros, 'timers', fire);
        return;
      }
      timer.cancel();
      action();
    };
    let event = this.schedule(delayMicros, 'timers', fire);
    const timer: Timer = {
      cancel: () => {
        isOver = true;
        event.cancel();
        timer.unref();
      },
      ref: () => {
        if (mayKeepAlive && !isOver) this.handles.add(timer);
        return timer;
      },
      unref: () => {
        this.handles.delete(timer);
        return timer;
      },
    };
    return timer.ref();
  }

  /** Waits on behalf of the application itself, so the timer isn't one of the `handles`. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  soon(phase: 'microtasks' | 'check', action: () => void): void {
    const handle = {};
    this.handles.add(handle);
    this.schedule(phase === 'check' ? 1 : 0, phase, () => {
      this.handles.delete(handle);
      action();
    });
  }

  /** Runs the action as an event of its own, or after the pause if the process is frozen then. */
  schedule(micros: number, phase: Phase, action: () => void): { cancel(): void } {
    return this.options.scheduler.after(micros, () => {
      if (this.#backlog !== undefined) return void this.#backlog.push({ phase, action });
      current = this;
      this.options.onEvent();
      action();
    });
  }

  /** Like `freeze`, but the timers stand still, as on Linux. The process must not be frozen. */
  suspend(ms: number): void {
    this.freeze(ms);
    this.#suspendedMicros += ms * 1_000;
    this.frozenUntilMicros += noticeMicros;
  }

  get #timerMicros(): number {
    return this.options.scheduler.nowMicros - this.#suspendedMicros;
  }

  freeze(ms: number): void {
    if (this.isFrozen) return;
    const { scheduler } = this.options;
    const backlog: { readonly phase: Phase; readonly action: () => void }[] = [];
    this.#backlog = backlog;
    this.frozenUntilMicros = Math.max(scheduler.nowMicros, this.frozenUntilMicros) + ms * 1_000;
    scheduler.after(ms * 1_000, () => {
      this.#backlog = undefined;
      backlog.sort((left, right) => phases.indexOf(left.phase) - phases.indexOf(right.phase));
      for (const { phase, action } of backlog) this.schedule(0, phase, action);
    });
  }
}
