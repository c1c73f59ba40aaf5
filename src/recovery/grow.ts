import { FencepostError } from '../base/errors.ts';
import type { ClusterOptions } from '../cluster/cluster-identity.ts';
import { confirmNewNodes } from '../cluster/new-nodes.ts';
import { noMembers } from '../raft/configuration.ts';
import { indexOf, replicaOf, termOf } from '../raft/types.ts';
import { Store } from '../store/store.ts';
import { decodeCheckpointMeta, encodeCheckpointMeta } from './checkpointer.ts';
import { markIfUnmarked } from './folder-mark.ts';
import { checkAlone } from './open-data.ts';
import { withStore } from './restore.ts';

/**
 * Turns the data folder of a stopped single node into that of the first node of a cluster. Its log,
 * leases and tokens stay as they are.
 *
 * This node is the only voter at first. The other nodes start without data, as if they had lost it,
 * and copy everything from this one.
 *
 * @param cluster the settings of the new cluster
 * @returns false if the folder already belongs to a node with these peers
 * @throws FencepostError `BAD_OPTION`, `DATA_…`, `DISK_FULL`, `DISK_FAILED`
 */
export async function grow(folder: string, cluster: ClusterOptions): Promise<boolean> {
  const { peers } = cluster;
  const identity = Store.findIdentity(folder);
  if (identity === undefined) {
    const what = `${folder} is not a data folder: name that of the single node with --data`;
    throw new FencepostError('DATA_FOLDER_UNUSABLE', what);
  }
  if (identity.peers.size > 0) {
    if ([...peers].every(([id, address]) => identity.peers.get(id) === address)) return false;
    const what = `${folder} already belongs to node ${identity.nodeId} of a cluster`;
    const advice = 'add a node with "fencepost cluster add", or change addresses with --moved yes';
    throw new FencepostError('BAD_OPTION', `${what}: ${advice}`);
  }
  if (!peers.has(identity.nodeId) || peers.size < 2) {
    const what = `--peers must list this node as node ${identity.nodeId}, and the new nodes`;
    throw new FencepostError('BAD_OPTION', what);
  }
  await withStore({ folder }, async (store) => {
    await convert(store, cluster);
    // A folder of 0.3.0 can't recognize its copies yet, and operators take one at this step.
    await markIfUnmarked(folder);
  });
  return true;
}

/**
 * A single node ignores the members in its checkpoints, so the folder remains that of a single node
 * until the last write, also after a crash.
 */
async function convert(store: Store, cluster: ClusterOptions): Promise<void> {
  const { clusterId, nodeId, incarnation } = store.identity;
  if (store.recovered.size < 2) {
    const what = 'the first start of this node was interrupted: start and stop it once';
    throw new FencepostError('DATA_FOLDER_UNUSABLE', what);
  }
  const partitionCount = store.recovered.size - 1;
  await confirmNewNodes({ ...cluster, clusterId, nodeId, partitionCount });
  const configuration = { ...noMembers, voters: [replicaOf(nodeId, incarnation)] };
  for (const [partition, recovered] of store.recovered) {
    const { checkpoint } = recovered;
    const stored = checkpoint && decodeCheckpointMeta(checkpoint.meta);
    checkAlone(nodeId, stored?.configuration, recovered);
    const { index = indexOf(0), term = termOf(0), timeMs = 0 } = checkpoint ?? {};
    const meta = encodeCheckpointMeta({ configuration, keyspace: stored?.keyspace });
    await store.checkpoint({ partition, index, term, timeMs, meta, changes: [] });
  }
  await store.setPeers(cluster.peers);
}
