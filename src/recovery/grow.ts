import { connect, isIP } from 'node:net';
import { splitAddress } from '../base/address.ts';
import { FencepostError, restartAdvice } from '../base/errors.ts';
import { noMembers } from '../raft/configuration.ts';
import { indexOf, replicaOf, termOf } from '../raft/types.ts';
import { Store } from '../store/store.ts';
import { decodeCheckpointMeta, encodeCheckpointMeta } from './checkpointer.ts';
import { checkAlone } from './open-data.ts';

/**
 * Turns the data folder of a stopped single node into that of the first node of a cluster. Its log,
 * leases and tokens stay as they are.
 *
 * This node is the only voter at first. The other nodes start without data, as if they had lost it,
 * and copy everything from this one.
 *
 * @param peers all nodes of the new cluster
 * @returns false if the folder already belongs to a node with these peers
 * @throws FencepostError `BAD_OPTION`, `DATA_…`, `DISK_FULL`, `DISK_FAILED`
 */
export async function grow(folder: string, peers: ReadonlyMap<number, string>): Promise<boolean> {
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
  await checkOthersAreDown(peers, identity.nodeId);
  let onFailure: (failure: FencepostError) => void = () => undefined;
  const failed = new Promise<never>((_resolve, reject) => {
    onFailure = reject;
  });
  const store = await Store.open({ folder, onFailure });
  try {
    await Promise.race([convert(store, peers), failed]);
    return true;
  } finally {
    await store.close();
  }
}

/** If their cluster exists, this node would become a second one that grants the same locks. */
async function checkOthersAreDown(peers: ReadonlyMap<number, string>, self: number): Promise<void> {
  for (const [nodeId, address] of peers) {
    if (nodeId === self || !(await isListening(address))) continue;
    throw new FencepostError(
      'BAD_OPTION',
      `node ${nodeId} is already running at ${address}. If it belongs to a cluster, this folder ` +
        `doesn't: move it aside, ${restartAdvice}. If it is new, stop it and repeat this command`,
    );
  }
}

const connectMsMax = 3_000;

function isListening(address: string): Promise<boolean> {
  return new Promise((resolve) => {
    const { host, port } = splitAddress(address);
    const socket = connect(port, host);
    const finish = (result: boolean): void => {
      socket.destroy();
      resolve(result);
    };
    socket.on('connect', () => finish(true)).on('error', () => finish(false));
    // A slow name server must not hide a running node.
    socket.on('lookup', () => socket.setTimeout(connectMsMax));
    socket.on('timeout', () => finish(false));
    if (isIP(host) !== 0) socket.setTimeout(connectMsMax);
  });
}

/**
 * A single node ignores the members in its checkpoints, so the folder remains that of a single node
 * until the last write, also after a crash.
 */
async function convert(store: Store, peers: ReadonlyMap<number, string>): Promise<void> {
  const { nodeId, incarnation } = store.identity;
  if (store.recovered.size < 2) {
    const what = 'the first start of this node was interrupted: start and stop it once';
    throw new FencepostError('DATA_FOLDER_UNUSABLE', what);
  }
  const configuration = { ...noMembers, voters: [replicaOf(nodeId, incarnation)] };
  for (const [partition, recovered] of store.recovered) {
    const { checkpoint } = recovered;
    const stored = checkpoint && decodeCheckpointMeta(checkpoint.meta);
    checkAlone(nodeId, stored?.configuration, recovered);
    const { index = indexOf(0), term = termOf(0), timeMs = 0 } = checkpoint ?? {};
    const meta = encodeCheckpointMeta({ configuration, keyspace: stored?.keyspace });
    await store.checkpoint({ partition, index, term, timeMs, meta, changes: [] });
  }
  await store.setPeers(peers);
}
