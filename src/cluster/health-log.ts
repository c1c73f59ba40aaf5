import { lastErrorsField } from '../base/last-error.ts';
import type { Log } from '../base/log.ts';
import {
  type ClusterGroup,
  type ClusterNode,
  type ClusterView,
  differingSettingsOf,
  hasNoData,
  hasOnePartition,
  noDataText,
  problemsOf,
  redundancyOf,
} from '../commands/server/cluster-view.ts';
import type { Partition } from '../partition/partition.ts';
import { NO_REPLICA, nodeOf } from '../raft/types.ts';
import { type ClockComparison, compareClocks } from './peer-clocks.ts';

/** Longer than a restart takes, so that restarting a node causes no warnings on the others. */
const checksUntilDegraded = 5;

/**
 * Logs which partitions this node leads, which have no leader, which voters are sick, and which
 * settings and clocks differ. Logs one line for all partitions, and only when something changes.
 */
export class HealthLog {
  readonly #log: Log;
  #led = '';
  #leaderless = '';
  #seenLeaderless = '';
  #faults = '';
  #seenFaults = '';
  #faultChecks = 0;
  #settings = '';
  #seenSettings = '';
  #clocks = '';
  #seenClocks = '';

  constructor(log: Log) {
    this.#log = log;
  }

  /** Called about once a second. */
  check(partitions: readonly Partition[], view: Pick<ClusterView, 'nodes' | 'groups'>): void {
    const groups = view.groups();
    const led = rangesOf(partitions.filter(({ ready }) => ready));
    if (led !== this.#led) {
      this.#led = led;
      const role = partitions[1]?.ready ? 'is the leader' : 'is not the leader';
      const message = `this node ${hasOnePartition(partitions) ? role : 'leads partitions'}`;
      this.#log(message, { partitions: led === '' ? 'none' : led });
    }
    this.#checkLeaders(partitions, groups);
    const nodes = view.nodes();
    this.#checkVoters(groups, nodes);
    this.#checkSettings(differingSettingsOf(nodes));
    this.#checkClocks(compareClocks(nodes));
  }

  #checkClocks({ suspectIds, warning }: ClockComparison): void {
    const suspects = suspectIds.join();
    // After this node's clock is set, the peers' offsets change one by one, so check twice.
    const lasts = suspects === this.#seenClocks;
    this.#seenClocks = suspects;
    if (!lasts || suspects === this.#clocks) return;
    this.#clocks = suspects;
    if (warning !== undefined) return this.#log(warning, {}, 'warn');
    this.#log('the clocks of the reachable nodes no longer differ', {});
  }

  #checkSettings(differing: ReadonlyMap<string, string>): void {
    const text = [...differing].map(([name, values]) => `${name} differs: ${values}`).join('; ');
    // Settings differ for a moment while CONFIG SET reaches the nodes, so check twice.
    const lasts = text === this.#seenSettings;
    this.#seenSettings = text;
    if (!lasts || text === this.#settings) return;
    this.#settings = text;
    if (text === '') return this.#log('the settings of the nodes no longer differ', {});
    const advice = 'each leader applies its own value, so give all nodes the same';
    this.#log(`${text}; ${advice}`, {}, 'warn');
  }

  #checkLeaders(partitions: readonly Partition[], groups: readonly ClusterGroup[]): void {
    const leaderless = rangesOf(partitions.filter(({ raft }) => raft.leader === NO_REPLICA));
    // Every leader change leaves a partition without a leader for a moment, so check twice.
    const lasts = leaderless === this.#seenLeaderless;
    this.#seenLeaderless = leaderless;
    if (!lasts || leaderless === this.#leaderless) return;
    this.#leaderless = leaderless;
    const [lost, recovered] = hasOnePartition(partitions)
      ? ['the cluster has no leader', 'the cluster has a leader again']
      : ['partitions have no leader', 'every partition has a leader again'];
    if (leaderless === '') return this.#log(recovered, {});
    const self = partitions[0]?.raft.self ?? NO_REPLICA;
    const reason = hasNoData(groups) ? noDataText(nodeOf(self)) : lost;
    this.#log(reason, { partitions: leaderless }, 'warn');
  }

  #checkVoters(groups: readonly ClusterGroup[], nodes: readonly ClusterNode[]): void {
    const problems = problemsOf(nodes);
    const nodeIds = new Set(groups.flatMap(({ unreachable }) => unreachable));
    const unreachable = [...nodeIds].sort((left, right) => left - right).join(',');
    const faults = unreachable + problems.join();
    this.#faultChecks = faults === this.#seenFaults ? this.#faultChecks + 1 : 1;
    this.#seenFaults = faults;
    if (faults === this.#faults || (faults !== '' && this.#faultChecks < checksUntilDegraded))
      return;
    this.#faults = faults;
    if (faults === '') return this.#log('all voters are reachable again', {});
    const details = { unreachable, ...lastErrorsField(nodes) };
    if (problems.length > 0) {
      const advice = 'see docs/operate/troubleshoot.md#a-node-is-unhealthy';
      return this.#log(`degraded: ${problems.join('; ')}; ${advice}`, details, 'warn');
    }
    const { voterCount, reachableCount } = redundancyOf(groups);
    const state = `degraded: ${reachableCount} of ${voterCount} voters reachable`;
    // Without a majority, no other node can join.
    const advice =
      2 * reachableCount > voterCount
        ? 'restart or replace the unreachable nodes'
        : 'restart the unreachable nodes; if they are lost for good, see docs/operate/recover.md';
    this.#log(`${state}; ${advice}`, details, 'warn');
  }
}

/** Formats partition ids, given in ascending order, as ranges: `0,2-5`. */
function rangesOf(partitions: readonly Partition[]): string {
  const ranges: { readonly first: number; last: number }[] = [];
  for (const { id } of partitions) {
    const range = ranges.at(-1);
    if (range !== undefined && range.last === id - 1) range.last = id;
    else ranges.push({ first: id, last: id });
  }
  return ranges.map(({ first, last }) => (first === last ? first : `${first}-${last}`)).join(',');
}
