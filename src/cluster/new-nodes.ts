import { FencepostError, restartAdvice } from '../base/errors.ts';
import { withLastError } from '../base/last-error.ts';
import { protocolVersions } from '../base/versions.ts';
import { type PeerHello, refusalCodes } from '../transport/handshake.ts';
import { Transport } from '../transport/transport.ts';
import { differenceOf, haveSameSettings, refusalCode, sortedPeers } from './admission.ts';
import type { ClusterOptions } from './cluster-identity.ts';
import { firstIncarnation, newClaim } from './member-record.ts';

/** The node that is about to bring its data into a new cluster. */
export interface FirstNode extends Pick<ClusterOptions, 'nodeId' | 'peers' | 'secret' | 'tls'> {
  readonly clusterId: string;
  readonly partitionCount: number;
}

/** Long enough for a node that is still starting. */
const answerMsMax = 10_000;

/**
 * Waits until every other node has reported that it has no data and the same settings, which is
 * also the condition for `cluster init`. Safety doesn't depend on this, but on `Acceptance`. It
 * keeps a working single node from becoming one that waits for nodes that will never accept it.
 *
 * @throws FencepostError `BAD_OPTION`
 */
export async function confirmNewNodes(first: FirstNode): Promise<void> {
  const self = helloOf(first);
  const others = self.peers.filter(({ nodeId }) => nodeId !== self.nodeId);
  // The value is undefined for a new node.
  const answers = new Map<number, string | undefined>();
  let finish: () => void = () => undefined;
  const note = (nodeId: number, problem: string | undefined): void => {
    answers.set(nodeId, problem);
    if (answers.size === others.length) finish();
  };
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
      if (hello !== undefined) note(nodeId, findProblem(hello, self));
    },
    onRefused: (nodeId, { code, text }) => note(nodeId, memberCodes.has(code) ? isMember : text),
    log: () => undefined,
  });
  await new Promise<void>((resolve) => {
    const timer = setTimeout(resolve, answerMsMax);
    finish = (): void => resolve(clearTimeout(timer));
    transport.setPeers(others);
  });
  await transport.close();
  const problems = others.flatMap(({ nodeId, address }) => {
    const silence = withLastError('it is not reachable', transport.findLastError(nodeId));
    const problem = answers.has(nodeId) ? answers.get(nodeId) : silence;
    return problem === undefined ? [] : [`node ${nodeId} at ${address}: ${problem}`];
  });
  if (problems.length === 0) return;
  const advice = [...answers.values()].includes(isMember) ? ifCluster : ifNew;
  throw new FencepostError('BAD_OPTION', `${problems.join('; ')}. ${advice}`);
}

const isMember = 'it belongs to a cluster, or has --join yes';

const memberCodes = new Set<string>([
  refusalCodes.nodeIdInUse,
  refusalCode.otherCluster,
  refusalCode.usedIncarnation,
  refusalCode.notAssigned,
  refusalCode.notReady,
]);

const ifCluster =
  'If the cluster already exists, this folder would become a second one: ' +
  `move it aside, ${restartAdvice}`;

const ifNew =
  'Nothing was changed. The other nodes must be running, and this command needs their --peers, ' +
  'secret and TLS settings';

/** Members refuse this hello. It makes nodes without data neither join nor create a cluster. */
function helloOf({ clusterId, nodeId, partitionCount, peers }: FirstNode): PeerHello {
  return {
    clusterId,
    nodeId,
    incarnation: firstIncarnation,
    protocolVersions,
    partitionCount,
    peers: sortedPeers(peers),
    clientAddress: '',
    waiting: { claim: newClaim(), mayFound: false, founding: '', tokensAbove: undefined },
  };
}

function findProblem(hello: PeerHello, self: PeerHello): string | undefined {
  const { mayFound = false, founding = '' } = hello.waiting ?? {};
  if (!mayFound || founding !== '') return isMember;
  // A node without `--partitions` can join any cluster.
  const joining = { ...hello, partitionCount: hello.partitionCount || self.partitionCount };
  return haveSameSettings(joining, self) ? undefined : differenceOf(joining, self);
}
