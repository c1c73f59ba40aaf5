import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { nodeOf, type ReplicaId } from '../raft/types.ts';
import { array, bulk, integer, ownError, type Reply } from '../resp/reply.ts';
import type { LeftOutNodes } from './left-out.ts';
import type { PeerQuestions } from './peer-questions.ts';

/*
 * Counts the subscribers of all nodes (PUBSUB NUMSUB).
 *
 * portalocker's lock depends on this count: a worker subscribes to the lock's channel, and holds
 * the lock if it is the only subscriber. Each count asks the peers again, so of two workers that
 * subscribe through different nodes, the later one always sees the other.
 *
 * A frozen or cut-off node may have the holder, so the count fails without its answer. Only a node
 * whose port refuses connections is left out, because its subscribers have ended with its process.
 * A firewall can look the same. So that node closes its subscribers when it is back
 * (`left-out.ts`), and a majority must answer, so that only one side of a split can count.
 */

interface Peers {
  readonly questions: Pick<PeerQuestions, 'ask'>;
  readonly leftOut: Pick<LeftOutNodes, 'add'>;
  readonly isStopped: (nodeId: number) => boolean;
}

const TOO_MANY_CHANNELS = ownError(
  'size',
  'ERR too many channels are being counted on this node; name fewer, or try again',
);

const NO_ANSWERS = ownError(
  'unavailable',
  "CLUSTERDOWN can't count the subscribers, because a node doesn't answer; " +
    "see 'fencepost cluster status'",
);

/** Replies as PUBSUB NUMSUB does. */
export function countSubscribers(
  { questions, leftOut, isStopped }: Peers,
  voters: readonly ReplicaId[],
  channels: readonly ByteString[],
  reply: (reply: Reply) => void,
): void {
  const isAsked = questions.ask({
    topic: 'subscribers',
    args: channels,
    waitMsMax: limits.leaderWaitMs,
    isEnough: ({ byNode, silentIds }) =>
      silentIds.every(isStopped) &&
      2 * voters.filter((id) => byNode.has(nodeOf(id))).length > voters.length,
    done: ({ byNode, silentIds }, isComplete) => {
      if (!isComplete) return reply(NO_ANSWERS);
      for (const nodeId of silentIds) leftOut.add(nodeId, channels);
      const totalOf = (at: number): number =>
        [...byNode.values()].reduce((sum, counts) => sum + (counts[at] ?? 0), 0);
      reply(array(channels.flatMap((channel, at) => [bulk(channel), integer(totalOf(at))])));
    },
  });
  if (!isAsked) reply(TOO_MANY_CHANNELS);
}
