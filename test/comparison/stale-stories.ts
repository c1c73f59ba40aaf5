import type { Command } from './lock-styles.ts';
import { Wire } from './network.ts';
import { stringScripts } from './scripts.ts';
import { isGrant, Story, safeTimeoutMs } from './story.ts';

/*
 * A worker's release times out on a connection that stays open, and the worker then gets the lock.
 * To a leader, each story looks like a correct release by an owner that has acquired only once. So
 * these stories reject every rule that applies such a release in order to leave fewer locks.
 */

/** The events around the stale release. */
export interface StalePlot {
  readonly name: string;
  /**
   * The worker's attempt before the fault. Libraries also release after a failed attempt.
   *
   *   lost      it reaches no node
   *   refused   a rival holds the lock, which only the leader of that time learns
   *   granted   the worker's script extends its own lease, so the next attempt looks like an
   *             extension
   */
  readonly firstAttempt: 'lost' | 'refused' | 'granted';
  /** Whether the next attempt waits on the delayed node too, on another connection. */
  readonly staysOnNode?: boolean;
}

export const stalePlots: readonly StalePlot[] = [
  { name: 'release after a lost attempt', firstAttempt: 'lost' },
  { name: 'release after a refused attempt', firstAttempt: 'refused' },
  { name: 'release before an obtain-or-extend elsewhere', firstAttempt: 'granted' },
  {
    name: 'release before an obtain-or-extend on the same node',
    firstAttempt: 'granted',
    staysOnNode: true,
  },
];

/** Outlasts the run. */
const ttlMs = '900000';
const [worker, rival] = ['worker__________', 'rival___________'];

export class StaleStory extends Story<StalePlot> {
  /** A node reads the older connection first, so the next attempt can overtake the release. */
  readonly #attemptWire = new Wire(this.options.network, this.options.delay.nodeId);
  readonly #releaseWire = new Wire(this.options.network, this.options.delay.nodeId);

  async play(): Promise<void> {
    const { network, style, delay } = this.options;
    const wires = [this.#attemptWire, this.#releaseWire];
    await Promise.all(wires.map((wire) => wire.send({ args: ['PING'] })));
    await this.#attemptFirst();
    await this.sleepUntil(delay.startMs + network.timeline.prng.between(1, 200));
    const hasTimedOut = await this.#releaseAndGiveUp();
    // One Redis keeps no order between the connections that it reads after a pause.
    const stays = style.staysOnNode === true && !network.servers.isSeparate;
    const attempt = [this.#acquire(worker)];
    const answer = await (stays ? this.send(this.#attemptWire, attempt) : this.insist(attempt));
    if (isGrant(answer)) await this.#expectHeld(hasTimedOut);
    else if (!this.reachedNoLeader(answer)) this.report('failed acquire', `it gets ${answer}`);
    for (const wire of wires) wire.close();
  }

  async #attemptFirst(): Promise<void> {
    const { firstAttempt } = this.options.style;
    if (firstAttempt === 'lost') return;
    const isRefused = firstAttempt === 'refused';
    if (isRefused) await this.insist([this.#acquire(rival)]);
    const answer = await this.send(this.#releaseWire, [this.#acquire(worker)]);
    if (isGrant(answer) === isRefused) this.report('wrong reply', `the attempt gets ${answer}`);
    if (isRefused) await this.insist([this.#release(rival)]);
  }

  /** Returns whether the release has timed out. */
  #releaseAndGiveUp(): Promise<boolean> {
    const { timeline } = this.options.network;
    return Promise.race([
      this.send(this.#releaseWire, [this.#release(worker)]).then(() => false),
      timeline.sleep(safeTimeoutMs + timeline.prng.below(1_000)).then(() => true),
    ]);
  }

  async #expectHeld(hasTimedOut: boolean): Promise<void> {
    const { style, delay } = this.options;
    await this.sleepUntil(delay.recoveredMs);
    if (hasTimedOut) this.count(`leases that follow a ${style.name}`);
    if (!isGrant(await this.insist([this.#acquire(rival)]))) return;
    this.report('overlap', 'a rival gets the lock that the worker still holds');
  }

  #acquire(owner: string): Command {
    const { style, key } = this.options;
    return style.firstAttempt === 'granted'
      ? ['EVAL', stringScripts.extendOrAcquire, '1', key, owner, ttlMs]
      : ['SET', key, owner, 'NX', 'PX', ttlMs];
  }

  #release(owner: string): Command {
    return ['EVAL', stringScripts.release, '1', this.options.key, owner];
  }
}
