import { Connection, NoReply, type PlainReply, type ServerAddress } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { askRaftInfo } from '../harness/raft-info.ts';
import { releaseScript } from '../harness/request.ts';
import { median } from '../harness/statistics.ts';
import { table } from '../harness/text-table.ts';
import { type Attack, runAttack } from './attacks.ts';
import type { Cluster } from './cluster.ts';
import { untilServed } from './recovery.ts';

/*
 * Measures whether hostile clients can harm other clients. Ordinary clients extend short leases, or
 * acquire and release locks: first without an attack (the control run), then during it. Both phases
 * run on the same cluster, one right after the other, because only the comparison is meaningful.
 */

/** The results of the ordinary clients in one phase. */
export interface Phase {
  readonly leasesLost: number;
  readonly extensions: Waits;
  /** Acquisitions and releases, each counted as one request. */
  readonly locks: Waits;
  /** Number of new terms in all partitions together. */
  readonly elections: number;
}

export interface Waits {
  readonly count: number;
  /** Requests with an error reply or no reply. */
  readonly failed: number;
  readonly medianMs: number;
  readonly longestMs: number;
}

export interface Trial {
  readonly attack: string;
  readonly clientsPerNode: number;
  readonly control: Phase;
  readonly attacked: Phase;
  /** For each node that exited unexpectedly, the end of its output. */
  readonly crashes: readonly string[];
}

export interface TrialOptions {
  readonly cluster: Cluster;
  readonly partitionCount: number;
  readonly attack: Attack;
  /** Duration of each phase. */
  readonly seconds: number;
}

const holderCount = 15;
const leaseMs = 5_000;
const extendEveryMs = 800;
const retryMs = 100;
const connectMsMax = 1_000;
const replyMsMax = 30_000;
const lockPauseMs = 10;
/** After a disturbance, leadership moves back to the preferred nodes within this time. */
const calmMs = 4_000;
const calmTriesMax = 15;

/**
 * Waits count as harm if they exceed both `harmlessMs` and this multiple of the waits in the
 * control run.
 */
const slowdownMax = 20;
/** Shorter waits are never harm. In the control run, waits can be as short as a millisecond. */
const harmlessMs = { median: 500, longest: 3_000 } as const;
/**
 * The clients that acquire locks connect after the hostile ones. Node.js accepts one connection in
 * each pass of its event loop, so their first request may wait this long for each hostile client.
 */
const acceptMsMax = 40;
/** The share of failed requests may exceed that in the control run by this much. */
const failedShareMax = 0.1;

export async function runTrial(options: TrialOptions): Promise<Trial> {
  const { cluster, attack, partitionCount, seconds } = options;
  const [place] = cluster.places;
  if (place !== undefined) await attack.prepare?.(place);
  await untilCalm(cluster, partitionCount);
  const control = await measure(cluster, seconds, async () => {});
  const attacked = await measure(cluster, seconds, (signal) =>
    runAttack(attack, cluster.places, signal),
  );
  const { name, clientsPerNode } = attack;
  return { attack: name, clientsPerNode, control, attacked, crashes: cluster.crashes() };
}

/** Describes how the attack harmed other clients, compared with the control run. */
export function findHarm(trial: Trial): readonly string[] {
  const { attack, clientsPerNode, control, attacked, crashes } = trial;
  const harm = [...crashes];
  if (attacked.leasesLost > 0) harm.push(`${attacked.leasesLost} leases were lost`);
  if (attacked.elections > control.elections) harm.push(`${attacked.elections} elections`);
  for (const kind of ['extensions', 'locks'] as const) {
    const [before, after] = [control[kind], attacked[kind]];
    if (failedShareOf(after) > failedShareOf(before) + failedShareMax) {
      harm.push(`${after.failed} of ${after.count} ${kind} failed`);
    }
    if (after.medianMs > Math.max(harmlessMs.median, slowdownMax * before.medianMs)) {
      harm.push(`${kind} took ${Math.round(after.medianMs)} ms in the median`);
    }
    const connectMs = kind === 'locks' ? clientsPerNode * acceptMsMax : 0;
    if (after.longestMs > Math.max(harmlessMs.longest, slowdownMax * before.longestMs, connectMs)) {
      harm.push(`${kind} took up to ${Math.round(after.longestMs)} ms`);
    }
  }
  return harm.map((effect) => `${attack}: ${effect}`);
}

export function describeTrials(trials: readonly Trial[]): string {
  const header = [
    'hostile clients',
    '',
    'leases lost',
    'extensions failed',
    'median ms',
    'longest ms',
    'locks failed',
    'median ms',
    'longest ms',
    'elections',
  ];
  const waits = ({ failed, count, medianMs, longestMs }: Waits): readonly string[] => [
    `${failed} of ${count}`,
    medianMs.toFixed(1),
    longestMs.toFixed(0),
  ];
  const row = (name: string, kind: string, phase: Phase): readonly string[] => [
    name,
    kind,
    String(phase.leasesLost),
    ...waits(phase.extensions),
    ...waits(phase.locks),
    String(phase.elections),
  ];
  const rows = trials.flatMap(({ attack, control, attacked }) => [
    row('', 'control', control),
    row(attack, 'attacked', attacked),
  ]);
  return table([header, ...rows]);
}

function failedShareOf({ failed, count }: Waits): number {
  return count === 0 ? 1 : failed / count;
}

/** Measures ordinary clients while `disturb` runs. `disturb` must end when the signal aborts. */
async function measure(
  cluster: Cluster,
  seconds: number,
  disturb: (signal: AbortSignal) => Promise<void>,
): Promise<Phase> {
  const { places } = cluster;
  const holders = Array.from(
    { length: holderCount },
    (_, number) => new Holder(places[number % places.length] ?? { port: 0 }, `held:${number}`),
  );
  // Acquire all leases before the attack starts. Otherwise, there would be none to lose.
  await Promise.all(holders.map((holder) => holder.acquire()));
  const termsBefore = await countTerms(cluster);
  const endsAtMs = monotonicMs() + seconds * 1_000;
  const isOver = (): boolean => monotonicMs() >= endsAtMs;
  const end = new AbortController();
  const disturbing = disturb(end.signal);
  const locking = places.map((place) =>
    takeAndRelease(new PatientClient(place), `taken:${place.nodeId}`, isOver),
  );
  await Promise.all(holders.map((holder) => holder.extendUntil(isOver)));
  const lockers = await Promise.all(locking);
  end.abort();
  await disturbing;
  return {
    leasesLost: holders.reduce((sum, { lostCount }) => sum + lostCount, 0),
    extensions: waitsOf(holders),
    locks: waitsOf(lockers),
    elections: (await countTerms(cluster)) - termsBefore,
  };
}

/** An ordinary client. It sends one request at a time, and reconnects if its connection ends. */
class PatientClient {
  readonly waitsMs: number[] = [];
  failed = 0;
  readonly #place: ServerAddress;
  #connection: Connection | undefined;

  constructor(place: ServerAddress) {
    this.#place = place;
  }

  /** Returns undefined if the reply is an error or missing. */
  async ask(...args: readonly string[]): Promise<PlainReply | undefined> {
    const sentAtMs = monotonicMs();
    const reply = await this.#askOnce(args);
    this.waitsMs.push(monotonicMs() - sentAtMs);
    if (reply !== undefined && !(reply instanceof Error)) return reply;
    this.failed += 1;
    return undefined;
  }

  close(): void {
    this.#connection?.close();
  }

  async #askOnce(args: readonly string[]): Promise<PlainReply | undefined> {
    if (this.#connection?.isOpen !== true) {
      this.#connection = await Connection.tryOpen(this.#place, connectMsMax);
    }
    try {
      return await this.#connection?.ask(args, replyMsMax);
    } catch (failure) {
      if (!(failure instanceof NoReply)) throw failure;
      return undefined;
    }
  }
}

/**
 * Holds one lease. The lease counts as lost if the server refuses to extend it, or if it expires
 * before an extension is confirmed. A real holder would then have to stop its work.
 */
class Holder extends PatientClient {
  lostCount = 0;
  readonly #lease: readonly string[];
  #heldUntilMs: number | undefined;

  constructor(place: ServerAddress, key: string) {
    super(place);
    this.#lease = [key, 'holder', String(leaseMs)];
  }

  async acquire(): Promise<void> {
    while (this.#heldUntilMs === undefined) await this.#extend();
  }

  async extendUntil(isOver: () => boolean): Promise<void> {
    while (!isOver()) {
      const wasConfirmed = await this.#extend();
      await elapse(wasConfirmed ? extendEveryMs : retryMs);
    }
    this.close();
  }

  async #extend(): Promise<boolean> {
    const command = this.#heldUntilMs === undefined ? 'KLOCK' : 'KEXTEND';
    const sentAtMs = monotonicMs();
    const reply = await this.ask(command, ...this.#lease);
    const isLate = this.#heldUntilMs !== undefined && monotonicMs() > this.#heldUntilMs;
    if (isLate || reply === null) {
      this.lostCount += 1;
      this.#heldUntilMs = undefined;
    }
    if (typeof reply !== 'number') return false;
    this.#heldUntilMs = sentAtMs + leaseMs;
    return true;
  }
}

async function takeAndRelease(
  client: PatientClient,
  key: string,
  isOver: () => boolean,
): Promise<PatientClient> {
  for (let number = 0; !isOver(); number += 1) {
    const owner = `owner:${number}`;
    const reply = await client.ask('SET', key, owner, 'NX', 'PX', String(leaseMs));
    if (reply === 'OK') await client.ask('EVAL', releaseScript, '1', key, owner);
    await elapse(lockPauseMs);
  }
  client.close();
  return client;
}

function waitsOf(clients: readonly PatientClient[]): Waits {
  const waitsMs = clients.flatMap((client) => client.waitsMs);
  return {
    count: waitsMs.length,
    failed: clients.reduce((sum, { failed }) => sum + failed, 0),
    medianMs: median(waitsMs),
    longestMs: waitsMs.reduce((longestMs, ms) => Math.max(longestMs, ms), 0),
  };
}

/** Waits until every partition is available and no more elections happen. */
async function untilCalm(cluster: Cluster, partitionCount: number): Promise<void> {
  for (let tries = 0; tries < calmTriesMax; tries += 1) {
    await untilServed(cluster, partitionCount);
    const terms = await countTerms(cluster);
    await elapse(calmMs);
    if ((await countTerms(cluster)) === terms) return;
  }
  throw new Error('leadership keeps changing, even without hostile clients');
}

/** Returns the sum of the latest terms of all partitions. Every election increases it. */
async function countTerms(cluster: Cluster): Promise<number> {
  const latest = new Map<number, number>();
  for (const place of cluster.places) {
    for (const { partition, term } of (await askRaftInfo(place, replyMsMax)) ?? []) {
      latest.set(partition, Math.max(term, latest.get(partition) ?? 0));
    }
  }
  return [...latest.values()].reduce((sum, term) => sum + term, 0);
}
