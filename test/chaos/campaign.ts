import { messageOf } from '../../src/base/errors.ts';
import type { HistoryEvent } from '../checker/history.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import type { Prng } from '../harness/prng.ts';
import { Checker } from './checker.ts';
import type { Cluster } from './cluster.ts';
import { type Disturbance, lateBetween } from './disturbance.ts';
import type { Fault } from './faults.ts';
import { LeadershipBook } from './leadership-book.ts';
import { Pulse } from './pulse.ts';
import { grantLast, untilServed } from './recovery.ts';
import type { Gap, Verdict } from './verdict.ts';
import { LeadershipWatch } from './watch.ts';
import { readKeys, Workload } from './workload.ts';

export interface CampaignOptions {
  readonly cluster: Cluster;
  readonly partitionCount: number;
  readonly faults: readonly Fault[];
  readonly prng: Prng;
  /** The campaign ends after this time or this many rounds, whichever comes first. */
  readonly minutes: number;
  readonly rounds: number;
  readonly lanes: number;
  readonly tell: (line: string) => void;
}

/** The history of one round, kept until its keys have been read again after the next round. */
interface Round {
  readonly keys: readonly string[];
  readonly events: HistoryEvent[];
}

const calmMs = 800;
/**
 * How long to wait after the last round. No fault is active then, so a lease that is still overdue
 * after this time will never expire.
 */
const lastCalmMs = 10_000;
const violationsMax = 20;
/** A connected majority must serve again within this time; it usually takes far less. */
const gapMsMax = 12_000;

/**
 * Runs rounds of load, usually with one fault each, until the time is up or a violation is found.
 * Each key belongs to one round. It is read at the end of its own round and again after the next
 * one, to find leases that were lost in between.
 */
export class Campaign {
  readonly #options: CampaignOptions;
  readonly #checker: Checker;
  readonly #book = new LeadershipBook();
  readonly #watch: LeadershipWatch;
  readonly #disturbances: Disturbance[] = [];
  readonly #violations: string[] = [];
  readonly #faultCounts = new Map<string, number>();
  readonly #gaps: Gap[] = [];
  readonly #recoveries: Gap[] = [];
  readonly #startedAtMs = monotonicMs();
  #refusals = 0;
  #logs = '';
  #rounds = 0;
  #previous: Round | undefined;

  constructor(options: CampaignOptions) {
    this.#options = options;
    this.#checker = new Checker(options.partitionCount);
    this.#watch = new LeadershipWatch(options.cluster, this.#book);
  }

  /** If the cluster fails, the verdict reports it; the promise doesn't reject. */
  async run(): Promise<Verdict> {
    const { cluster, minutes, rounds } = this.#options;
    const deadlineMs = this.#startedAtMs + minutes * 60_000;
    try {
      await cluster.start(cluster.nodeIds);
      await untilServed(cluster, this.#options.partitionCount);
      await this.#watch.poll();
      this.#watch.start();
      while (monotonicMs() < deadlineMs && this.#rounds < rounds && this.#found().length === 0) {
        await this.#round();
      }
      await this.#end();
    } catch (failure) {
      this.#violations.push(messageOf(failure));
      this.#violations.push(...cluster.crashes());
    } finally {
      await this.#watch.stop();
    }
    if (this.#found().length > 0) this.#logs = await cluster.describe();
    return this.#verdict();
  }

  async #round(): Promise<void> {
    const { cluster, prng, lanes, tell, partitionCount } = this.#options;
    const chosen = this.#chooseFaults();
    this.#rounds += 1;
    const name = `r${this.#rounds}`;
    tell(`round ${this.#rounds}: ${namesOf(chosen)}`);
    cluster.forgetLogs();
    const workload = new Workload({
      places: cluster.places,
      prng,
      name,
      lanes,
      queuingLanes: 4,
      pauses: true,
      wasStoppedSince: (nodeId, sinceMs) => cluster.wasStoppedSince(nodeId, sinceMs),
      pauseBook: cluster.pauses,
    });
    const keepsMajority = chosen.every((fault) => fault.keepsMajority);
    const pulse = keepsMajority ? new Pulse(cluster.places, partitionCount) : undefined;
    workload.start();
    try {
      await elapse(calmMs);
      const fromMs = monotonicMs();
      await Promise.all(chosen.map((fault) => this.#cause(fault)));
      const endedAtMs = monotonicMs();
      await untilServed(cluster, partitionCount);
      const disturbance = { fromMs, toMs: monotonicMs() };
      const round = `round ${this.#rounds} (${namesOf(chosen)})`;
      this.#recoveries.push({ ms: disturbance.toMs - endedAtMs, round });
      this.#disturbances.push(disturbance);
      tell(`  kill ${workload.killWaiting()} waiting clients`);
      await elapse(calmMs);
      if (pulse !== undefined) this.#measureGaps(round, pulse, disturbance);
    } finally {
      await Promise.all([workload.stop(), pulse?.stop()]);
    }
    this.#refusals += workload.refusals;
    this.#violations.push(...workload.violations, ...cluster.crashes());
    const current: Round = { keys: workload.keys, events: workload.events };
    await this.#read(current);
    await this.#checkPrevious();
    this.#previous = current;
  }

  async #cause(fault: Fault): Promise<void> {
    const { cluster, prng, tell } = this.#options;
    this.#faultCounts.set(fault.name, (this.#faultCounts.get(fault.name) ?? 0) + 1);
    await fault.run({
      cluster,
      prng,
      tell: (line) =>
        tell(`  ${((monotonicMs() - this.#startedAtMs) / 1_000).toFixed(1)} s ${line}`),
      busiestLeader: () => this.#watch.busiestLeader(),
      hold: elapse,
    });
  }

  /** Chooses one fault, and sometimes a second one that can run at the same time. */
  #chooseFaults(): readonly Fault[] {
    const { faults, prng } = this.#options;
    const fault = this.#nextFault(faults);
    const companions = faults.filter((one) => one.isCompanion === true && one !== fault);
    if (companions.length === 0 || !prng.oneIn(4)) return [fault];
    return [fault, prng.pick(companions)];
  }

  /** Picks a random fault from those that have run least often. */
  #nextFault(faults: readonly Fault[]): Fault {
    const least = Math.min(...faults.map(({ name }) => this.#faultCounts.get(name) ?? 0));
    const next = faults.filter(({ name }) => (this.#faultCounts.get(name) ?? 0) === least);
    return this.#options.prng.pick(next);
  }

  #measureGaps(round: string, pulse: Pulse, window: Disturbance): void {
    for (const [at, gapMs] of pulse.longestGapsMs(window).entries()) {
      this.#gaps.push({ ms: gapMs, round });
      if (gapMs <= gapMsMax) continue;
      this.#violations.push(
        `partition ${at + 1}: unavailable for ${Math.round(gapMs)} ms in ${round}, although a ` +
          'majority was alive',
      );
    }
  }

  /** Reads from a random node, because all nodes must return the same data. */
  async #read(round: Round): Promise<void> {
    const place = this.#options.prng.pick(this.#options.cluster.places);
    round.events.push(...(await readKeys(place, round.keys)));
  }

  async #checkPrevious(): Promise<void> {
    const round = this.#previous;
    this.#previous = undefined;
    if (round === undefined) return;
    await this.#read(round);
    this.#checker.addRound(round.events, lateBetween(this.#disturbances));
  }

  async #end(): Promise<void> {
    const { cluster, partitionCount } = this.#options;
    if (this.#found().length > 0) return;
    await elapse(lastCalmMs);
    await this.#checkPrevious();
    this.#checker.addLastGrants(await grantLast(cluster, partitionCount), cluster);
    this.#violations.push(...cluster.crashes());
  }

  #found(): readonly string[] {
    const found = [...this.#violations, ...this.#book.violations, ...this.#checker.violations];
    return [...new Set(found)].slice(0, violationsMax);
  }

  #verdict(): Verdict {
    return {
      seconds: (monotonicMs() - this.#startedAtMs) / 1_000,
      rounds: this.#rounds,
      faults: this.#faultCounts,
      operations: this.#checker.eventCount,
      unknown: this.#checker.unknownCount,
      refused: this.#refusals,
      grants: this.#checker.grantCount,
      tokens: this.#checker.tokenCount,
      leaderMoves: this.#book.moves,
      gaps: this.#gaps,
      recoveries: this.#recoveries,
      logs: this.#logs,
      violations: this.#found(),
    };
  }
}

function namesOf(faults: readonly Fault[]): string {
  return faults.map(({ name }) => name).join(' and ');
}
