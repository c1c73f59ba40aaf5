import { FencepostError } from '../base/errors.ts';
import { protocolVersions } from '../base/versions.ts';
import type { PeerHello } from '../transport/handshake.ts';
import { Transport } from '../transport/transport.ts';
import { differenceOf, haveSameSettings, refusalCode, sortedPeers } from './admission.ts';
import type { ClusterOptions } from './cluster-identity.ts';
import { firstIncarnation, newClaim } from './member-record.ts';

/** The node that is about to bring its data into a new cluster. */
export interface FirstNode extends Pick<ClusterOptions, 'nodeId' | 'peers' | 'secret' | 'tls'> {
  readonly clusterId: string;
}

/** Long enough for a node that is still starting. */
const answerMsMax = 10_000;

/**
 * Waits until every other node has reported that it has no data and the same `--peers`, which is
 * also the condition for `cluster init`. A node that doesn't answer may belong to a cluster that
 * grants the same locks.
 *
 * @throws FencepostError `BAD_OPTION`
 */
export async function confirmNewNodes(first: FirstNode): Promise<void> {
  const self = helloOf(first);
  const others = self.peers.filter(({ nodeId }) => nodeId !== self.nodeId);
  const missing = new Map(others.map(({ nodeId }) => [nodeId, 'it is not reachable']));
  let finish: () => void = () => undefined;
  const transport = await Transport.open({
    // A member would stop if this process kept refusing it at the address of its peer.
    listen: { host: '127.0.0.1', port: 0 },
    secret: first.secret,
    tls: first.tls,
    hello: () => self,
    accept: () => undefined,
    onPacket: () => undefined,
    onFrameEnd: () => undefined,
    onLink: (nodeId, _state, hello) => {
      if (hello === undefined) return;
      const problem = findProblem(hello, self);
      if (problem === undefined) missing.delete(nodeId);
      else missing.set(nodeId, problem);
      if (problem !== undefined || missing.size === 0) finish();
    },
    onRefused: (nodeId, { code, text, proven }) => {
      const isMember = code === refusalCode.otherCluster || code === refusalCode.differentSettings;
      missing.set(nodeId, proven && isMember ? belongsToCluster : text);
      if (proven) finish();
    },
    log: () => undefined,
  });
  await new Promise<void>((resolve) => {
    const timer = setTimeout(resolve, answerMsMax);
    finish = (): void => resolve(clearTimeout(timer));
    transport.setPeers(others);
  });
  await transport.close();
  if (missing.size > 0) throw notNew(missing, first);
}

const belongsToCluster = 'it belongs to a cluster, or has --join yes';

/** Members refuse the cluster id, and nodes without data neither join nor create a cluster. */
function helloOf({ clusterId, nodeId, peers }: FirstNode): PeerHello {
  return {
    clusterId,
    nodeId,
    incarnation: firstIncarnation,
    protocolVersions,
    partitionCount: 0,
    peers: sortedPeers(peers),
    clientAddress: '',
    waiting: { claim: newClaim(), mayFound: false, founding: '', tokensAbove: undefined },
  };
}

function findProblem(hello: PeerHello, self: PeerHello): string | undefined {
  const { mayFound = false, founding = '' } = hello.waiting ?? {};
  if (!mayFound || founding !== '') return belongsToCluster;
  const asked = { ...self, partitionCount: hello.partitionCount };
  return haveSameSettings(hello, asked) ? undefined : differenceOf(hello, asked);
}

function notNew(missing: ReadonlyMap<number, string>, { peers }: FirstNode): FencepostError {
  const problems = [...missing].map(
    ([id, problem]) => `node ${id} at ${peers.get(id)}: ${problem}`,
  );
  const advice = [...missing.values()].includes(belongsToCluster)
    ? 'This folder would become a second cluster that grants the same locks'
    : 'Start the other nodes first, with new data folders, and pass their --peers, secret and ' +
      'TLS settings to this command';
  return new FencepostError('BAD_OPTION', `${problems.join('; ')}. ${advice}`);
}
