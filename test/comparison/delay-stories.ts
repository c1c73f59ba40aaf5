import { limits } from '../../src/base/limits.ts';
import { type Command, type LockStyle, shortMs } from './lock-styles.ts';
import { Wire } from './network.ts';
import { isError, isGrant, Story, safeTimeoutMs, splitPool } from './story.ts';

/** Both outlast the run. A repeated `KLOCK` with the shorter one has nothing to change. */
const [firstTtlMs, laterTtlMs] = ['900000', '600000'];
const [worker, successor, neighbour, rival] = [
  'worker__________',
  'successor_______',
  'neighbour_______',
  'rival___________',
];

/** A worker sends a command through the delayed node, and continues through the others. */
export class DelayStory extends Story<LockStyle> {
  /** The worker's connection to the node that will be delayed. */
  readonly #wire = new Wire(this.options.network, this.options.delay.nodeId);

  async play(): Promise<void> {
    const { network, style } = this.options;
    const plots = [this.#releaseAndLeave, this.#releaseAndWait];
    if (!style.isCounter) plots.push(this.#moveOn, this.#moveOn, this.#moveOn);
    const plot = network.timeline.prng.oneIn(16) ? this.#lockInTwoSteps : undefined;
    await (plot ?? network.timeline.prng.pick(plots)).call(this);
    this.#wire.close();
  }

  /** The release times out, and a new lease begins through another node. It must last. */
  async #moveOn(): Promise<void> {
    const { network, style, key, delay } = this.options;
    const { timeline } = network;
    const { prng } = timeline;
    await this.#acquireFirst();
    // A node reads the end of such a pipeline only after it has answered the start.
    const readCount = prng.oneIn(12) ? limits.shareCountMax + 100 : 0;
    const reads = Array.from({ length: readCount }, () => ['EXISTS', key]);
    await this.#sendAndGiveUp([...reads, ...style.release(key, worker)]);
    // A second DEL could end another lease on one Redis too, but here no other lease begins first.
    if (!style.acceptsHolder || prng.oneIn(2)) await this.insist(style.release(key, worker));
    const holder = style.ignoresOwner ? successor : worker;
    if (!isGrant(await this.insist([style.acquire(key, holder, laterTtlMs)]))) {
      return this.report('failed acquire', `${holder} is refused after the release`);
    }
    const grantedMs = timeline.nowMs;
    await this.sleepUntil(delay.recoveredMs);
    const isOvertaken = (this.written.get(this.#wire)?.atMs ?? 0) > grantedMs;
    if (isOvertaken) this.count(`releases that a new lease has overtaken, ${delay.kind}`);
    if (await this.#admitsRival()) {
      this.report('overlap', `a rival gets the lock that ${holder} has held since ${grantedMs}`);
    }
  }

  /** The release times out, and only other members write the key. It must still apply. */
  async #releaseAndLeave(): Promise<void> {
    const { style, key } = this.options;
    await this.#acquireFirst();
    await Promise.all([this.#sendAndGiveUp(style.release(key, worker)), this.#changeNeighbour()]);
    await this.#expectFree('late releases that nothing has overtaken');
  }

  /** A pool acquires through a healthy node, releases through the delayed one, and waits. */
  async #releaseAndWait(): Promise<void> {
    const { network, style, key, delay } = this.options;
    const { timeline } = network;
    if (style.hasPermits) await this.insist([style.acquire(key, neighbour, firstTtlMs)]);
    await this.sleepUntil(delay.startMs + timeline.prng.below(delay.endMs - delay.startMs + 400));
    await this.insist([style.acquire(key, worker, firstTtlMs)]);
    const sentMs = timeline.nowMs;
    const answer = await this.send(this.#wire, style.release(key, worker));
    if (!isError(answer, 'LATE')) return this.#expectFree('releases whose client has waited');
    if (this.mayBeOverdue(sentMs)) return this.count(`locks left, excepted: ${splitPool}`);
    this.report('early LATE', `the release gets LATE after ${timeline.nowMs - sentMs} ms`);
  }

  /** If the second of two late commands conflicted with the first, the lock would never expire. */
  async #lockInTwoSteps(): Promise<void> {
    const { network, key, delay } = this.options;
    await this.sleepUntil(delay.startMs + network.timeline.prng.between(1, 200));
    await this.#sendAndGiveUp([
      ['SETNX', key, worker],
      ['PEXPIRE', key, firstTtlMs],
    ]);
    await this.sleepUntil(delay.recoveredMs);
    this.count('late pairs of SETNX and PEXPIRE');
    if ((await this.insist([['PTTL', key]])) !== -1) return;
    const answer = this.written.get(this.#wire)?.answer;
    this.report('lock stays', `SETNX has applied, but PEXPIRE got ${answer}`);
  }

  /** Takes the lock or all permits, and waits until the fault begins. */
  async #acquireFirst(): Promise<void> {
    const { network, style, key, delay } = this.options;
    const answer = await this.send(this.#wire, [style.acquire(key, worker, firstTtlMs)]);
    if (!isGrant(answer)) this.report('failed acquire', `a free lock gets ${answer}`);
    if (style.hasPermits) await this.insist([style.acquire(key, neighbour, firstTtlMs)]);
    // Some releases are already in flight when the fault begins.
    const { prng } = network.timeline;
    await this.sleepUntil(delay.startMs + (prng.oneIn(5) ? -prng.below(8) : prng.below(200)));
  }

  /** The other member gives its permit back, and mostly takes it again. */
  async #changeNeighbour(): Promise<void> {
    const { network, style, key } = this.options;
    if (!style.hasPermits) return;
    await network.timeline.sleep(50);
    await this.insist(style.release(key, neighbour));
    // The late release then removes the last member, and so the key.
    if (network.timeline.prng.oneIn(3)) await this.sleepUntil(this.options.delay.recoveredMs - 500);
    await this.insist([style.acquire(key, neighbour, laterTtlMs)]);
  }

  async #expectFree(subject: string): Promise<void> {
    const { network, delay } = this.options;
    await this.sleepUntil(Math.max(delay.recoveredMs, network.timeline.nowMs + 2 * shortMs));
    const answer = this.written.get(this.#wire)?.answer;
    if (await this.#admitsRival()) return this.count(subject);
    if (this.reachedNoLeader(answer)) return this.count('releases that reach no leader');
    this.report('release without effect', `the lock stays after a release that got ${answer}`);
  }

  async #admitsRival(): Promise<boolean> {
    const { style, key } = this.options;
    return isGrant(await this.insist([style.acquire(key, rival, laterTtlMs)]));
  }

  /** Closes the connection after a short timeout, or leaves it open after a long one. */
  async #sendAndGiveUp(commands: readonly Command[]): Promise<void> {
    const { timeline } = this.options.network;
    const closes = !timeline.prng.oneIn(3);
    const timeoutMs = closes
      ? timeline.prng.pick([350, 500, 1_000, 3_000])
      : safeTimeoutMs + timeline.prng.pick([0, timeline.prng.below(4_000)]);
    const isAnswered = await Promise.race([
      this.send(this.#wire, commands).then(() => true),
      timeline.sleep(timeoutMs).then(() => false),
    ]);
    if (isAnswered) return;
    this.note(`the worker times out, and ${closes ? 'closes' : 'keeps'} its connection`);
    if (closes) this.#wire.close();
  }
}
