import { assertNever } from '../../../src/base/errors.ts';
import { eventually } from '../../harness/eventually.ts';
import type { NodeFault, NodeGroup } from '../../harness/node-group.ts';
import type { Prng } from '../../harness/prng.ts';
import type { Service } from './service.ts';

/**
 * A `NodeFault` hits a leader. `all frozen` pauses the whole cluster, and `links cut` separates the
 * clients from a leader, which the other nodes still reach.
 */
export type Fault = NodeFault | 'all frozen' | 'links cut';

interface Targets {
  readonly group: NodeGroup;
  readonly services: readonly Service[];
  readonly prng: Prng;
  /** The leader of partition 1. */
  readonly leader: number;
}

const electionMsMax = 60_000;

/** Injects a fault, and returns the function that ends it. */
export async function inject(fault: Fault, targets: Targets): Promise<() => Promise<void>> {
  const { group, services, prng, leader } = targets;
  switch (fault) {
    case 'killed':
    case 'frozen':
    case 'cut off':
      await group.inject(fault, leader);
      return async () => {
        await untilReplaced(group, leader);
        await group.heal();
      };
    case 'all frozen':
      for (const id of group.ids) group.server(id).signal('SIGSTOP');
      return async () => {
        for (const id of group.ids) group.server(id).signal('SIGCONT');
        await group.leaders();
      };
    case 'links cut':
      for (const service of services) {
        const [inward, outward] = prng.pick([
          [false, false],
          [false, true],
          [true, false],
        ] as const);
        service.setLink(leader, { inward, outward });
      }
      return async () => {
        for (const service of services) service.setLink(leader, { inward: true, outward: true });
      };
    default:
      return assertNever(fault);
  }
}

async function untilReplaced(group: NodeGroup, leader: number): Promise<void> {
  const [other = 0] = group.ids.filter((id) => id !== leader);
  await eventually(`another node replaces node ${leader}`, electionMsMax, async () => {
    const [, replica] = await group.replicas(other);
    return replica === undefined || [0, leader].includes(replica.leader) ? undefined : true;
  });
}
