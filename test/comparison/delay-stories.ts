import { limits } from '../../src/base/limits.ts';
import { settlingMs, type Violation } from './checker.ts';
import { type Command, type LockStyle, shortMs } from './lock-styles.ts';
import { type Network, Wire } from './network.ts';
import type { Answer } from './servers.ts';

/** The fault of a round. It delays the commands that clients send through one node. */
export interface Delay {
  readonly kind: 'frozen follower' | 'frozen leader' | 'stalled link';
  readonly nodeId: number;
  readonly startMs: number;
  readonly endMs: number;
  readonly recoveredMs: number;
}

export interface Findings {
  readonly violations: Violation[];
  readonly counts: Map<string, number>;
}

interface StoryOptions {
  readonly network: Network;
  readonly findings: Findings;
  readonly delay: Delay;
  readonly style: LockStyle;
  readonly key: string;
}

/** Both outlast the run. A repeated `KLOCK` with the shorter one has nothing to change. */
const [firstTtlMs, laterTtlMs] = ['900000', '600000'];
const [worker, successor, neighbour, rival] = [
  'worker__________',
  'successor_______',
  'neighbour_______',
  'rival___________',
];

/**
 * The programs that use one key during one fault. They see only their own replies, and in the end
 * a rival tries to acquire the lock.
 */
export class Story {
  readonly #options: StoryOptions;
  /** The worker's connection to the node that will be delayed. */
  readonly #wire: Wire;
  /** The last reply that the delayed node has written, even if the worker had left by then. */
  #written: { readonly answer: Answer; readonly atMs: number } | undefined;

  constructor(options: StoryOptions) {
    this.#options = options;
    this.#wire = new Wire(options.network, options.delay.nodeId);
  }

  async play(): Promise<void> {
    const { network, style } = this.#options;
    const plots = [this.#releaseAndLeave, this.#releaseAndWait];
    if (!style.isCounter) plots.push(this.#moveOn, this.#moveOn, this.#moveOn);
    const plot = network.timeline.prng.oneIn(16) ? this.#lockInTwoSteps : undefined;
    await (plot ?? network.timeline.prng.pick(plots)).call(this);
    this.#wire.close();
  }

  /** The release times out, and a new lease begins through another node. It must last. */
  async #moveOn(): Promise<void> {
    const { network, style, key, delay } = this.#options;
    const { timeline } = network;
    const { prng } = timeline;
    await this.#acquireFirst();
    // A node reads the end of such a pipeline only after it has answered the start.
    const readCount = prng.oneIn(12) ? limits.shareCountMax + 100 : 0;
    const reads = Array.from({ length: readCount }, () => ['EXISTS', key]);
    await this.#sendAndGiveUp([...reads, ...style.release(key, worker)]);
    // A second DEL could end another lease on one Redis too, but here no other lease begins first.
    if (!style.acceptsHolder || prng.oneIn(2)) await this.#insist(style.release(key, worker));
    const holder = style.ignoresOwner ? successor : worker;
    if (!isGrant(await this.#insist([style.acquire(key, holder, laterTtlMs)]))) {
      return this.#report('failed acquire', `${holder} is refused after the release`);
    }
    const grantedMs = timeline.nowMs;
    await this.#sleepUntil(delay.recoveredMs);
    const isOvertaken = (this.#written?.atMs ?? 0) > grantedMs;
    if (isOvertaken) this.#count(`releases that a new lease has overtaken, ${delay.kind}`);
    if (await this.#admitsRival()) {
      this.#report('overlap', `a rival gets the lock that ${holder} has held since ${grantedMs}`);
    }
  }

  /** The release times out, and only other members write the key. It must still apply. */
  async #releaseAndLeave(): Promise<void> {
    const { style, key } = this.#options;
    await this.#acquireFirst();
    await Promise.all([this.#sendAndGiveUp(style.release(key, worker)), this.#changeNeighbour()]);
    await this.#expectFree('late releases that nothing has overtaken');
  }

  /** A pool acquires through a healthy node, releases through the delayed one, and waits. */
  async #releaseAndWait(): Promise<void> {
    const { network, style, key, delay } = this.#options;
    const { timeline } = network;
    if (style.hasPermits) await this.#insist([style.acquire(key, neighbour, firstTtlMs)]);
    await this.#sleepUntil(delay.startMs + timeline.prng.below(delay.endMs - delay.startMs + 400));
    await this.#insist([style.acquire(key, worker, firstTtlMs)]);
    const sentMs = timeline.nowMs;
    const answer = await this.#send(this.#wire, style.release(key, worker));
    if (!isError(answer, 'LATE')) return this.#expectFree('releases whose client has waited');
    // A paused node can't date what it reads, so it counts from the start of its pause.
    const wasKept = delay.kind !== 'stalled link' && sentMs < delay.endMs + settlingMs;
    const isOverdue = delay.endMs + settlingMs - delay.startMs > limits.leaderWaitMs;
    if (wasKept && isOverdue) return this.#count('LATE for a waiting client after a long pause');
    this.#report('early LATE', `the release gets LATE after ${timeline.nowMs - sentMs} ms`);
  }

  /** If the second of two late commands conflicted with the first, the lock would never expire. */
  async #lockInTwoSteps(): Promise<void> {
    const { network, key, delay } = this.#options;
    await this.#sleepUntil(delay.startMs + network.timeline.prng.between(1, 200));
    await this.#sendAndGiveUp([
      ['SETNX', key, worker],
      ['PEXPIRE', key, firstTtlMs],
    ]);
    await this.#sleepUntil(delay.recoveredMs);
    this.#count('late pairs of SETNX and PEXPIRE');
    if ((await this.#insist([['PTTL', key]])) !== -1) return;
    this.#report('lock stays', `SETNX has applied, but PEXPIRE got ${this.#written?.answer}`);
  }

  /** Takes the lock or all permits, and waits until the fault begins. */
  async #acquireFirst(): Promise<void> {
    const { network, style, key, delay } = this.#options;
    const answer = await this.#send(this.#wire, [style.acquire(key, worker, firstTtlMs)]);
    if (!isGrant(answer)) this.#report('failed acquire', `a free lock gets ${answer}`);
    if (style.hasPermits) await this.#insist([style.acquire(key, neighbour, firstTtlMs)]);
    // Some releases are already in flight when the fault begins.
    const { prng } = network.timeline;
    await this.#sleepUntil(delay.startMs + (prng.oneIn(5) ? -prng.below(8) : prng.below(200)));
  }

  /** The other member gives its permit back, and mostly takes it again. */
  async #changeNeighbour(): Promise<void> {
    const { network, style, key } = this.#options;
    if (!style.hasPermits) return;
    await network.timeline.sleep(50);
    await this.#insist(style.release(key, neighbour));
    // The late release then removes the last member, and so the key.
    if (network.timeline.prng.oneIn(3))
      await this.#sleepUntil(this.#options.delay.recoveredMs - 500);
    await this.#insist([style.acquire(key, neighbour, laterTtlMs)]);
  }

  async #expectFree(subject: string): Promise<void> {
    const { network, delay } = this.#options;
    await this.#sleepUntil(Math.max(delay.recoveredMs, network.timeline.nowMs + 2 * shortMs));
    const answer = this.#written?.answer;
    if (await this.#admitsRival()) return this.#count(subject);
    // A node that runs gives up on a command at its deadline.
    const isCutOff = delay.kind === 'stalled link' && delay.endMs - delay.startMs > 3_000;
    if (isCutOff && isUnavailable(answer)) return this.#count('releases that reach no leader');
    this.#report('release without effect', `the lock stays after a release that got ${answer}`);
  }

  async #admitsRival(): Promise<boolean> {
    const { style, key } = this.#options;
    return isGrant(await this.#insist([style.acquire(key, rival, laterTtlMs)]));
  }

  /** Closes the connection after a short timeout, or leaves it open after a long one. */
  async #sendAndGiveUp(commands: readonly Command[]): Promise<void> {
    const { timeline } = this.#options.network;
    const closes = !timeline.prng.oneIn(3);
    const timeoutMs = closes
      ? timeline.prng.pick([350, 500, 1_000, 3_000])
      : limits.leaderWaitMs + timeline.prng.between(50, 1_000);
    const isAnswered = await Promise.race([
      this.#send(this.#wire, commands).then(() => true),
      timeline.sleep(timeoutMs).then(() => false),
    ]);
    if (isAnswered) return;
    this.#note(`the worker times out, and ${closes ? 'closes' : 'keeps'} its connection`);
    if (closes) this.#wire.close();
  }

  /** Sends commands on a new connection, which the balancer leads to a healthy node, and waits. */
  async #insist(commands: readonly Command[]): Promise<Answer> {
    const { network, delay } = this.#options;
    const healthyIds = network.ids.filter((id) => id !== delay.nodeId);
    const nodeId = healthyIds.length > 0 ? network.timeline.prng.pick(healthyIds) : delay.nodeId;
    const wire = new Wire(network, nodeId);
    const answer = await this.#send(wire, commands);
    wire.close();
    if (answer instanceof Error) {
      const kind = isError(answer, 'LATE') ? 'early LATE' : 'wrong reply';
      this.#report(kind, `a healthy node replies ${answer.message}`);
    }
    return answer;
  }

  /** Returns the reply to the last command. */
  async #send(wire: Wire, commands: readonly Command[]): Promise<Answer> {
    const { timeline } = this.#options.network;
    const last = commands.at(-1) ?? [];
    const shown = last.filter((arg) => !arg.includes('redis.call')).join(' ');
    const onRead = () => (answer: Answer) => {
      this.#note(`node ${wire.nodeId} replies to ${shown}: ${answer}`);
      if (wire === this.#wire) this.#written = { answer, atMs: timeline.nowMs };
      if (isError(answer, 'LATE')) this.#count('commands that got LATE');
    };
    this.#note(`${shown} via ${wire.nodeId}, the last of ${commands.length}`);
    const answers = commands.map((args) => wire.send(args === last ? { args, onRead } : { args }));
    return (await Promise.all(answers)).at(-1);
  }

  #sleepUntil(atMs: number): Promise<void> {
    const { timeline } = this.#options.network;
    return timeline.sleep(Math.max(0, atMs - timeline.nowMs));
  }

  #count(name: string): void {
    const { counts } = this.#options.findings;
    counts.set(name, (counts.get(name) ?? 0) + 1);
  }

  #report(kind: Violation['kind'], text: string): void {
    const { network, findings, style, key, delay } = this.#options;
    this.#note(`VIOLATION, ${kind}: ${text}`);
    const message = `${key} at ${network.timeline.nowMs}: ${text}`;
    findings.violations.push({ kind, client: `${style.name}, ${delay.kind}`, key, message });
  }

  #note(text: string): void {
    const { network, key } = this.#options;
    network.timeline.note(`${key} ${text}`, key);
  }
}

/** `KLOCK` returns a token. */
function isGrant(answer: Answer): boolean {
  return answer === 'OK' || (typeof answer === 'number' && answer > 0);
}

function isUnavailable(answer: Answer): boolean {
  return isError(answer, 'CLUSTERDOWN') || isError(answer, 'UNCERTAIN');
}

function isError(answer: Answer, code: string): boolean {
  return answer instanceof Error && answer.message.startsWith(`${code} `);
}
