import { FencepostClient } from '../../../src/index.ts';
import { elapse, monotonicMs } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { Prng } from '../../harness/prng.ts';
import { Aborted, Caller, counterName, requiredEvents, type Stage } from './caller.ts';
import { type Fault, inject } from './faults.ts';
import { Holds } from './holds.ts';
import { Service } from './service.ts';
import { isReleaseInDoubt, type Sent, Traffic } from './traffic.ts';

/*
 * Hundreds of callers share four clients of three real nodes. The first round has no fault, and
 * each further round has one. In every round, some clients are closed and replaced. After it, the
 * callers stop, and the cluster must end up without locks.
 *
 * A client that stays open must release every lease of a generated owner. It can't promise that for
 * a chosen owner or once it is closed, so `#findExcuse` accepts such a lease if the recorded
 * commands show that a fault prevented its release. The excuses are counted, and must stay rare.
 */

export interface CrowdOptions {
  readonly seed: number;
  readonly faults: readonly Fault[];
  /** A fault lasts for a random time up to this, but at least until the clients have noticed it. */
  readonly faultMsMax: number;
  /** How long the clients may take to release their leases after a round. */
  readonly cleanUpMsMax?: number;
}

export interface CrowdReport {
  readonly violations: readonly string[];
  readonly events: Readonly<Record<string, number>>;
  /** The leases that were left behind with an excuse. */
  readonly excused: Readonly<Record<string, number>>;
  readonly figures: Readonly<Record<keyof typeof bounds, number>>;
}

type Excuse =
  'chosen owner rejected' | 'chosen owner in doubt' | 'close timed out' | 'closed in doubt';

const callerCount = 300;

/** The first client is never closed. With the short timeouts, releases reject during faults. */
const timeoutsMs = [1_000, 5_000, 1_000, 5_000];

const bounds = {
  /** Three nodes, three lanes, and up to three links in a lane. A client has 75 callers. */
  connectionsOfClient: 27,
  connectionsOpenedPerSecond: 15,
  /** During an outage, a call repeats its commands. */
  requestsOfCall: 80,
  meanRequestsOfCall: 5,
  excusedPercent: 2,
};

const faultMsMin = 1_200;
const eventMsMax = 60_000;

/** More than all clients need to connect to a node and ask for its slots. */
const probeBytesMax = 5_000;

export async function runCrowd(options: CrowdOptions): Promise<CrowdReport> {
  const isCuttable = options.faults.includes('cut off');
  const group = await NodeGroup.start({ partitionCount: 2, isCuttable });
  const crowd = new Crowd(group, options);
  try {
    const report = await crowd.run();
    const { events, excused, figures } = report;
    console.log(JSON.stringify({ events, excused, figures }));
    return report;
  } finally {
    await crowd.stop();
    await group.stop();
  }
}

class Crowd {
  readonly #group: NodeGroup;
  readonly #options: CrowdOptions;
  readonly #prng: Prng;
  readonly #traffic = new Traffic();
  readonly #services: readonly Service[];
  readonly #stage: Stage;
  readonly #callers: readonly Caller[];
  readonly #startMs = monotonicMs();

  constructor(group: NodeGroup, options: CrowdOptions) {
    this.#group = group;
    this.#options = options;
    const prng = new Prng(options.seed);
    this.#prng = prng;
    const services = timeoutsMs.map((timeoutMs, id) => new Service(group, { id, timeoutMs }));
    this.#services = services;
    this.#stage = {
      holds: new Holds(),
      witness: new FencepostClient({ nodes: group.ids.map((id) => ({ port: group.portOf(id) })) }),
      events: new Map(),
      violations: [],
      callCounts: new Map(),
      increments: { confirmed: 0, asked: 0 },
      mayBeLeft: (owner, names) => names.some((name) => this.#findExcuse({ owner, name })),
    };
    this.#callers = Array.from({ length: callerCount / services.length }).flatMap((_, row) =>
      services.map(
        (service, at) =>
          new Caller(row * services.length + at, service, this.#stage, new Prng(prng.u32())),
      ),
    );
  }

  async run(): Promise<CrowdReport> {
    const { violations, holds, events } = this.#stage;
    let left: readonly Lease[] = [];
    for (const [number, fault] of [undefined, ...this.#options.faults].entries()) {
      await this.#runRound(number, fault);
      left = await this.#findLeftovers();
      const unexcused = left.filter((lease) => this.#findExcuse(lease) === undefined);
      violations.push(...unexcused.map((lease) => this.#describe(lease, fault)));
      if (violations.length + holds.violations.length > 0) break;
    }
    await this.#checkIncrements();
    const excused: Record<string, number> = {};
    const excuses = left.flatMap((lease) => this.#findExcuse(lease) ?? []);
    for (const excuse of excuses) excused[excuse] = (excused[excuse] ?? 0) + 1;
    const figures = this.#measure(excuses.length);
    for (const [name, bound] of Object.entries(bounds)) {
      const figure = Reflect.get(figures, name);
      if (figure > bound) violations.push(`${name} is ${figure}, and may be at most ${bound}`);
    }
    const owner = this.#findBusiestOwner();
    if (figures.requestsOfCall > bounds.requestsOfCall) {
      violations.push(`${owner} has sent${describeCommands(this.#traffic.commandsOf(owner))}`);
    }
    const all = [...holds.violations, ...violations];
    return { violations: all, events: Object.fromEntries(events), excused, figures };
  }

  async stop(): Promise<void> {
    await Promise.all(this.#services.map((service) => service.stop()));
    await this.#stage.witness.close();
    this.#traffic.stop();
  }

  async #runRound(number: number, fault: Fault | undefined): Promise<void> {
    const aborter = new AbortController();
    const { events } = this.#stage;
    const running = this.#callers.map((caller) => caller.run({ number, signal: aborter.signal }));
    try {
      await this.#untilGrants();
      if (fault !== undefined) await this.#runFault(fault);
      else {
        const hasAll = () => requiredEvents.every((event) => events.has(event)) || undefined;
        await eventually('every kind of call has occurred', eventMsMax, hasAll);
        await Promise.all(this.#services.slice(1).map((service) => service.replaceClient()));
      }
      await this.#untilGrants();
    } finally {
      aborter.abort(new Aborted());
      await Promise.all(running);
    }
  }

  /** Throws unless the fault has disturbed the clients, and has deposed a leader that it hits. */
  async #runFault(fault: Fault): Promise<void> {
    const [group, services, prng] = [this.#group, this.#services, this.#prng];
    const faultMs = prng.between(faultMsMin, this.#options.faultMsMax);
    const [closed, closeMs] = [prng.pick(services.slice(1)), prng.below(faultMs + 200)];
    const leader = await this.#untilLeaderIsUsed();
    const hasTrouble = this.#traffic.watchForTrouble();
    const heal = await inject(fault, { group, services, prng, leader });
    const replaced = elapse(closeMs).then(() => closed.replaceClient());
    try {
      const what = `the clients notice the fault "${fault}"`;
      await Promise.all([
        elapse(faultMs),
        eventually(what, eventMsMax, () => hasTrouble() || undefined),
      ]);
    } finally {
      await heal();
      await replaced;
    }
  }

  /**
   * Returns the leader once the clients send their requests to it. For up to ten seconds after a
   * handover, they still use the former leader, which hides a quick failover from them.
   */
  async #untilLeaderIsUsed(): Promise<number> {
    return await eventually('the clients use the leader', eventMsMax, async () => {
      const leader = await this.#group.leader();
      const count = () => this.#services.reduce((sum, each) => sum + each.bytesSentTo(leader), 0);
      const before = count();
      await this.#untilGrants();
      return count() - before > probeBytesMax ? leader : undefined;
    });
  }

  async #untilGrants(): Promise<void> {
    const count = () => this.#stage.events.get('semaphore') ?? 0;
    const goal = count() + 20;
    await eventually('callers get locks', eventMsMax, () => count() >= goal || undefined);
  }

  /** Waits until only excused leases are left, or the time is over. Returns all that are left. */
  async #findLeftovers(): Promise<readonly Lease[]> {
    const endMs = monotonicMs() + (this.#options.cleanUpMsMax ?? 30_000);
    return await eventually('the cluster lists its locks', 2 * eventMsMax, async () => {
      const leases = await listLeases(this.#stage.witness).catch(() => undefined);
      const isClean = leases?.every((lease) => this.#findExcuse(lease) !== undefined);
      return isClean || monotonicMs() > endMs ? leases : undefined;
    });
  }

  #findExcuse(lease: Lease): Excuse | undefined {
    const isRejected = this.#traffic.hasRejectedRelease(lease);
    const isInDoubt = isReleaseInDoubt(this.#commandsOf(lease));
    if (this.#stage.callCounts.has(lease.owner)) {
      if (isRejected) return 'chosen owner rejected';
      return isInDoubt ? 'chosen owner in doubt' : undefined;
    }
    const [clientName = ''] = lease.owner.split(':');
    const [end] = this.#services.flatMap(({ closed }) => closed.get(clientName) ?? []);
    if (end?.hasTimedOut && isRejected) return 'close timed out';
    return end !== undefined && isInDoubt ? 'closed in doubt' : undefined;
  }

  #commandsOf({ owner, name }: Lease): readonly Sent[] {
    return this.#traffic.commandsOf(owner).filter(({ words }) => words.includes(name));
  }

  #describe(lease: Lease, fault: Fault | undefined): string {
    const commands = describeCommands(this.#commandsOf(lease).slice(-12));
    const after = `after the fault "${fault ?? 'none'}"`;
    return `${lease.name} is held without a holder ${after}, by ${lease.owner}${commands}`;
  }

  async #checkIncrements(): Promise<void> {
    const { witness, increments, violations } = this.#stage;
    const read = () => witness.call('GET', counterName).catch(() => undefined);
    const count = Number(await eventually('the counter is read', eventMsMax, read));
    if (count < increments.confirmed || count > increments.asked) {
      violations.push(`the counter is ${count} after these calls: ${JSON.stringify(increments)}`);
    }
  }

  #measure(excusedCount: number): CrowdReport['figures'] {
    const { events } = this.#stage;
    const callCount = events.get('started') ?? 0;
    const seconds = (monotonicMs() - this.#startMs) / 1_000;
    const most = (values: readonly number[]) => values.reduce((one, other) => Math.max(one, other));
    return {
      connectionsOfClient: most(this.#services.map((service) => service.connectionCountMax)),
      connectionsOpenedPerSecond: most(this.#services.map((each) => each.openedCount / seconds)),
      requestsOfCall: this.#requestsPerCall(this.#findBusiestOwner()),
      meanRequestsOfCall: this.#traffic.count / callCount,
      excusedPercent: (100 * excusedCount) / callCount,
    };
  }

  #findBusiestOwner(): string {
    return this.#traffic.owners.reduce((one, other) =>
      this.#requestsPerCall(other) > this.#requestsPerCall(one) ? other : one,
    );
  }

  #requestsPerCall(owner: string): number {
    return this.#traffic.commandsOf(owner).length / (this.#stage.callCounts.get(owner) ?? 1);
  }
}

interface Lease {
  readonly name: string;
  readonly owner: string;
}

async function listLeases(client: FencepostClient): Promise<readonly Lease[]> {
  const leases: Lease[] = [];
  for await (const { name, holders } of client.list('{*')) {
    leases.push(...holders.map(({ owner }) => ({ name, owner: String(owner) })));
  }
  return leases;
}

function describeCommands(commands: readonly Sent[]): string {
  const connections = [...new Set(commands.map(({ connection }) => connection))];
  const lines = commands.map(({ words, connection, sentMs, outcome, result }) => {
    const where = `at ${Math.round(sentMs)} ms on connection ${connections.indexOf(connection)}`;
    return `\n  ${where}: ${words.join(' ')}: ${outcome} ${result}`;
  });
  return lines.join('');
}
