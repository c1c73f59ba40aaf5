import { WAKE_ALL, wakeMark } from '../../../src/base/wake-channel.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { Profile } from '../profile.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { CommandPool } from './command-pool.ts';
import { type CallCheckers, type CallerProcess, type CallPlan, QueueCall } from './queue-call.ts';
import { permitsKey, sharedKey } from './sim-client.ts';

export interface QueueClientOptions extends ConnectionOptions, CallCheckers {
  readonly profile: Pick<Profile, 'keyCount' | 'safetyMs' | 'thinkMs'>;
  /** The same for all clients of a run, so that their calls meet. */
  readonly favourite: number;
}

const callCountMax = 4;
/** The copies and duplicates that a client's calls may have in flight, and their places. */
export const queueRequestCountMax = 32 * callCountMax;
const pair = ['{queue}.a', '{queue}.b'];
const hangMs = { least: 500, most: 7_000 };

/**
 * A machine whose process takes locks with `QUEUE` and `FINAL`. At random, that process hangs,
 * loses its subscription, or is killed and replaced.
 */
export class QueueClient {
  readonly #options: QueueClientOptions;
  readonly #pool: CommandPool;
  #process: QueueProcess;
  #processCount = 0;
  #callCount = 0;

  constructor(options: QueueClientOptions) {
    this.#options = options;
    this.#pool = new CommandPool(options);
    this.#process = this.#spawn();
  }

  start(): void {
    this.#process.subscribe();
    this.#callLater();
    this.#failLater();
  }

  nodeDied(nodeId: number): void {
    this.#pool.nodeDied(nodeId);
    this.#process.nodeDied(nodeId);
  }

  #spawn(): QueueProcess {
    const { id, prng } = this.#options;
    this.#processCount += 1;
    const channel = `${prng.pick(['', 'app:'])}${wakeMark}${id}.${this.#processCount}`;
    return new QueueProcess(this.#options, this.#pool, prng.oneIn(3) ? undefined : channel);
  }

  #callLater(): void {
    const { id, prng, scheduler, profile } = this.#options;
    scheduler.after(prng.below(1_000 * Math.min(2 * profile.thinkMs, 4_000)), () => {
      this.#callLater();
      if (!this.#process.hasRoom) return;
      this.#callCount += 1;
      const random = Array.from({ length: 4 }, () => prng.u32().toString(16).padStart(8, '0'));
      this.#process.call(
        drawPlan(this.#options, `queue.${id}.${this.#callCount}.${random.join('')}`),
      );
    });
  }

  #failLater(): void {
    const { prng, scheduler, profile, places } = this.#options;
    scheduler.after(prng.below(1_000 * Math.min(2 * profile.safetyMs, 60_000)), () => {
      this.#failLater();
      const fault = prng.pick(['kill', 'kill', 'hang', 'unsubscribe'] as const);
      if (fault === 'unsubscribe') return this.#process.loseSubscription();
      if (this.#process.calls.size > 0) places.stoppedCount += 1;
      if (fault === 'hang') return this.#process.hang(prng.between(hangMs.least, hangMs.most));
      this.#process.kill();
      this.#process = this.#spawn();
      this.#process.subscribe();
    });
  }
}

/** The event loop and the subscription that the calls of one process share. */
class QueueProcess implements CallerProcess {
  readonly pool: CommandPool;
  readonly calls = new Map<string, QueueCall>();
  readonly timerLagMs: number;
  troubledUntilMicros = Number.NEGATIVE_INFINITY;
  readonly #options: QueueClientOptions;
  readonly #channel: string | undefined;
  readonly #subscriber: ClientConnection;
  #isSubscribed = false;
  /** Infinite once the process is dead. */
  #resumesAtMicros = 0;

  constructor(options: QueueClientOptions, pool: CommandPool, channel: string | undefined) {
    this.#options = options;
    this.pool = pool;
    this.#channel = channel;
    this.timerLagMs = options.prng.pick([50, 150]);
    this.#subscriber = new ClientConnection(options, {
      lost: () => this.loseSubscription(),
      pushed: (reply) => {
        const message = reply.kind === 'push' ? reply.items[2] : undefined;
        if (message?.kind === 'bulk') this.#wake(message.value);
      },
    });
  }

  get channel(): string | undefined {
    return this.#isSubscribed ? this.#channel : undefined;
  }

  get isRunning(): boolean {
    return this.#resumesAtMicros <= this.#options.scheduler.nowMicros;
  }

  get hasRoom(): boolean {
    return this.isRunning && this.calls.size < callCountMax;
  }

  call(plan: CallPlan): void {
    const call = new QueueCall(plan, this, this.#options);
    this.calls.set(plan.owner, call);
    call.start();
  }

  after(ms: number, act: () => void): void {
    const { scheduler } = this.#options;
    scheduler.after(ms * 1_000, () => {
      if (this.isRunning) act();
      else if (Number.isFinite(this.#resumesAtMicros)) {
        this.after((this.#resumesAtMicros - scheduler.nowMicros) / 1_000, act);
      }
    });
  }

  subscribe(): void {
    const channel = this.#channel;
    if (channel === undefined || this.#subscriber.socket !== undefined) return;
    if (!this.#subscriber.connect()) return this.after(300, () => this.subscribe());
    this.#subscriber.ask(['SUBSCRIBE', channel], (reply: Reply) => {
      if (reply.kind !== 'push') return this.loseSubscription();
      this.#isSubscribed = true;
      this.#wake(WAKE_ALL);
    });
  }

  loseSubscription(): void {
    if (this.#isSubscribed) this.#options.places.troubled(this);
    this.#isSubscribed = false;
    this.#subscriber.disconnect();
    this.after(this.#options.prng.between(50, 2_500), () => this.subscribe());
  }

  hang(ms: number): void {
    const { scheduler, places } = this.#options;
    this.#resumesAtMicros = Math.max(this.#resumesAtMicros, scheduler.nowMicros + ms * 1_000);
    places.troubled(this, this.#resumesAtMicros);
  }

  kill(): void {
    this.#resumesAtMicros = Number.POSITIVE_INFINITY;
    this.#options.places.troubled(this);
    this.#subscriber.disconnect();
    this.pool.close();
  }

  nodeDied(nodeId: number): void {
    this.#subscriber.nodeDied(nodeId);
  }

  #wake(owner: string): void {
    this.after(0, () => {
      for (const [each, call] of this.calls) if (owner === WAKE_ALL || owner === each) call.wake();
    });
  }
}

/** Half of the calls compete with the waits of `SimClient` and `AsyncWaitClient`. */
function drawPlan({ prng, profile, favourite }: QueueClientOptions, owner: string): CallPlan {
  const all: readonly Pick<CallPlan, 'keys' | 'sharing'>[] = [
    { keys: [`lock:${prng.below(profile.keyCount)}`] },
    { keys: [sharedKey], sharing: prng.oneIn(3) ? undefined : 'SHARED' },
    { keys: [permitsKey], sharing: 'LIMIT' },
    { keys: pair.slice(0, 1) },
    { keys: prng.oneIn(2) ? pair : [prng.pick(pair)] },
    { keys: pair },
  ];
  const locks = (prng.oneIn(3) ? undefined : all[favourite % all.length]) ?? prng.pick(all);
  const ttlMs = prng.between(600, 6_000);
  return {
    ...locks,
    owner,
    ttlMs,
    waitMs: prng.pick([0, 50, 1_500, 12_000, 12_000, 12_000]),
    cancelMs: prng.oneIn(5) ? prng.below(1_000 * prng.pick([5, 300, 3_000])) / 1_000 : undefined,
    jobMs: prng.below(prng.pick([5, 300, 300, 2_500])),
    keepMs: prng.oneIn(6) ? prng.between(1, 600) : 0,
  };
}
