import { timing } from '../../src/base/timing.ts';
import type { Command } from './lock-styles.ts';
import { Wire } from './network.ts';
import type { PoolStyle } from './pool-styles.ts';
import type { Answer } from './servers.ts';
import { isError, Story, type StoryOptions, safeTimeoutMs, splitPool } from './story.ts';

/** The only reasons for which a lock may stay. Each plot names the evidence that it needs. */
const exceptions = {
  splitPool,
  openConnection: 'an acquisition times out on a connection that stays open',
  oneServer: 'one server grants a lock to a client that has hung up',
  noLeader: 'a command reaches no leader',
};

type Exception = keyof typeof exceptions;

const [thread, sibling, rival] = ['thread__________', 'sibling_________', 'rival___________'];
const poolSize = 3;
const TIMEOUT = new Error('the client has timed out');

/**
 * The threads of one host share a pool, which the balancer keeps on the delayed node. Only the
 * plots for reentrant locks also use other nodes. Every plot ends with a lock that must be free.
 */
export class PoolStory extends Story<PoolStyle> {
  readonly #isSplit: boolean;
  readonly #idle: Wire[];
  /** The replies on the pool's connections, including those that came after a timeout. */
  readonly #answers: Answer[] = [];
  #releaseCount = 0;

  /** @param isSplit whether jobs acquire through another node, without an exception for that */
  constructor(options: StoryOptions<PoolStyle>, isSplit: boolean) {
    super(options);
    this.#isSplit = isSplit;
    this.#idle = Array.from({ length: poolSize }, () => this.#connect());
  }

  async play(): Promise<void> {
    const { network, style } = this.options;
    const plots = [this.#runJob, this.#handOver, this.#abandonAcquisition];
    if (style.extend !== undefined) plots.push(this.#extendAndRelease);
    if (style.isReentrant) {
      plots.push(
        this.#renewElsewhere,
        this.#reenter,
        this.#repeatAndAcquire,
        this.#resendUnlock,
        this.#undoEntry,
        this.#leaveNested,
      );
    }
    await Promise.all(this.#idle.map((wire) => wire.send({ args: ['PING'] })));
    await this.#expectFree(await network.timeline.prng.pick(plots).call(this));
    for (const wire of this.#idle) wire.close();
  }

  /** A job begins shortly before the fault or during it, and waits for both its replies. */
  async #runJob(): Promise<Exception | undefined> {
    const { network, style, key, delay } = this.options;
    const { timeline } = network;
    const spanMs = timeline.prng.pick([200, delay.endMs - delay.startMs]);
    await this.sleepUntil(delay.startMs - 100 + timeline.prng.below(spanMs));
    const crosses = style.isReentrant === true && timeline.prng.oneIn(2);
    const acquire = style.acquire(key, thread);
    this.#expectGrant(
      await (crosses || this.#isSplit ? this.insist([acquire]) : this.#call(acquire)),
    );
    // The delayed node learns of a grant with the leader's next message.
    const isUnseen = crosses && timeline.nowMs > delay.startMs - timing.tickMs;
    await timeline.sleep(timeline.prng.below(100));
    const answer = await this.#call(this.#release(thread));
    return isUnseen && isError(answer, 'LATE') ? 'splitPool' : undefined;
  }

  /** One thread releases, and another one tries to acquire. The release must not fail that call. */
  async #handOver(): Promise<undefined> {
    const { network, style, key } = this.options;
    await this.#holdUntilFault(1);
    const released = this.#call(this.#release(thread));
    await network.timeline.sleep(10);
    const answer = await this.#call(style.acquire(key, sibling));
    await released;
    if (isError(answer, 'LATE')) this.report('failed acquire', 'a late release has overtaken it');
    if (style.isGrant(answer)) await this.#call(this.#release(sibling));
  }

  /** An acquisition times out. redis-py then hangs up and retries, whereas Redisson doesn't. */
  async #abandonAcquisition(): Promise<Exception | undefined> {
    const { network, style, key, delay } = this.options;
    const { timeline, servers } = network;
    await this.sleepUntil(delay.startMs + timeline.prng.between(1, 100));
    const closes = !style.isReentrant || timeline.prng.oneIn(2);
    const acquire = style.acquire(key, thread);
    // The timeout is shorter than every fault.
    let answer = await this.#call(acquire, { ms: 500, closes });
    if (answer === TIMEOUT && !closes) return 'openConnection';
    if (answer === TIMEOUT && timeline.prng.oneIn(2)) answer = await this.#call(acquire);
    if (style.isGrant(answer)) await this.#call(this.#release(thread));
    return servers.isSeparate ? 'oneServer' : undefined;
  }

  /** A watchdog's extension and the release wait in the same node, on two connections. */
  async #extendAndRelease(): Promise<undefined> {
    const { network, style, key } = this.options;
    await this.#holdUntilFault(1);
    const extended = this.#call(style.extend?.(key, thread) ?? []);
    await network.timeline.sleep(10);
    await Promise.all([extended, this.#call(this.#release(thread))]);
  }

  /** The watchdog renews the lock through a healthy node while the unlock waits. */
  async #renewElsewhere(): Promise<undefined> {
    const { network, style, key } = this.options;
    await this.#holdUntilFault(1);
    const released = this.#call(this.#release(thread));
    await network.timeline.sleep(200);
    await this.insist([style.extend?.(key, thread) ?? []]);
    await released;
  }

  /** The unlock times out, so the thread's next job enters the same lease through another node. */
  async #reenter(): Promise<undefined> {
    const { network, style, key } = this.options;
    const { prng } = network.timeline;
    await this.#holdUntilFault(1);
    await this.#call(this.#release(thread), { ms: prng.pick([500, 3_000]), closes: prng.oneIn(2) });
    this.#expectGrant(await this.insist([style.acquire(key, thread)]));
    if (prng.oneIn(2)) await this.#expectHeld();
    await this.insist([this.#release(thread)]);
  }

  /** The application repeats its only unlock through another node, and begins a new lease. */
  async #repeatAndAcquire(): Promise<undefined> {
    const { network, style, key } = this.options;
    await this.#holdUntilFault(1);
    const closes = network.timeline.prng.oneIn(2);
    await this.#call(this.#release(thread), { ms: closes ? 500 : safeTimeoutMs, closes });
    await this.insist([this.#release(thread)]);
    this.#expectGrant(await this.insist([style.acquire(key, thread)]));
    await this.#expectHeld();
    await this.insist([this.#release(thread)]);
  }

  /** The library sends an inner unlock again, through any node. The outer hold must last. */
  async #resendUnlock(): Promise<undefined> {
    const { prng } = this.options.network.timeline;
    await this.#holdUntilFault(2);
    const unlock = this.#release(thread);
    await this.#call(unlock, { ms: prng.pick([500, 3_000]), closes: prng.oneIn(2) });
    await (prng.oneIn(2) ? this.#call(unlock) : this.insist([unlock]));
    await this.#expectHeld();
    await this.#call(this.#release(thread));
  }

  /** A nested entry and the unlock that undoes it both wait. The outer hold must last. */
  async #undoEntry(): Promise<undefined> {
    const { network, style, key } = this.options;
    await this.#holdUntilFault(1);
    const wire = this.#idle[0] ?? this.#connect();
    const undone = this.send(wire, [style.acquire(key, thread), this.#release(thread)]);
    await network.timeline.sleep(200);
    await this.insist([style.extend?.(key, thread) ?? []]);
    await undone;
    await this.#expectHeld();
    await this.#call(this.#release(thread));
  }

  /** The inner and the outer unlock time out, and the next job enters through another node. */
  async #leaveNested(): Promise<undefined> {
    const { network, style, key } = this.options;
    await this.#holdUntilFault(2);
    const timeout = { ms: 250, closes: network.timeline.prng.oneIn(2) };
    await this.#call(this.#release(thread), timeout);
    await this.#call(this.#release(thread), timeout);
    this.#expectGrant(await this.insist([style.acquire(key, thread)]));
    await this.#expectHeld();
    await this.insist([this.#release(thread)]);
  }

  async #holdUntilFault(holdCount: number): Promise<void> {
    const { network, style, key, delay } = this.options;
    for (let left = holdCount; left > 0; left -= 1) {
      this.#expectGrant(await this.#call(style.acquire(key, thread)));
    }
    await this.sleepUntil(delay.startMs + network.timeline.prng.below(100));
  }

  #release(owner: string): Command {
    const { style, key } = this.options;
    this.#releaseCount += 1;
    return style.release(key, owner, this.#releaseCount);
  }

  /** Sends a command on any idle connection of the pool. */
  async #call(
    command: Command,
    timeout?: { readonly ms: number; readonly closes: boolean },
  ): Promise<Answer> {
    const { timeline } = this.options.network;
    const [wire = this.#connect()] = this.#idle.splice(timeline.prng.below(poolSize), 1);
    const sentMs = timeline.nowMs;
    const answered = this.send(wire, [command]).then((answer) => {
      this.#answers.push(answer);
      if (wire.isOpen) this.#idle.push(wire);
      if (isError(answer, 'LATE') && !this.mayBeOverdue(sentMs)) {
        this.report('early LATE', `a call gets LATE after ${timeline.nowMs - sentMs} ms`);
      }
      return answer;
    });
    if (timeout === undefined) return answered;
    const answer = await Promise.race([answered, timeline.sleep(timeout.ms).then(() => TIMEOUT)]);
    if (answer !== TIMEOUT) return answer;
    this.note(`the call times out, and ${timeout.closes ? 'closes' : 'keeps'} its connection`);
    if (timeout.closes) wire.close();
    return TIMEOUT;
  }

  #connect(): Wire {
    return new Wire(this.options.network, this.options.delay.nodeId);
  }

  #expectGrant(answer: Answer): void {
    if (this.options.style.isGrant(answer) || this.reachedNoLeader(answer)) return;
    this.report('failed acquire', `the thread gets ${answer}`);
  }

  async #expectHeld(): Promise<void> {
    if (!(await this.#admitsRival())) return;
    this.report('overlap', 'a rival gets the lock that the thread still holds');
    await this.insist([this.#release(rival)]);
  }

  async #expectFree(exception: Exception | undefined): Promise<void> {
    if (await this.#admitsRival()) return this.count('locks that pools have freed');
    const answers = [...this.#answers, ...[...this.written.values()].map(({ answer }) => answer)];
    const reason = answers.some((answer) => this.reachedNoLeader(answer)) ? 'noLeader' : exception;
    if (reason !== undefined) return this.count(`locks left, excepted: ${exceptions[reason]}`);
    this.count('locks left without an exception');
    this.report('lock stays', `a rival is refused after ${this.#answers.map(String).join(', ')}`);
  }

  async #admitsRival(): Promise<boolean> {
    const { style, key, delay } = this.options;
    await this.sleepUntil(delay.recoveredMs);
    return style.isGrant(await this.insist([style.acquire(key, rival)]));
  }
}
