import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { nodeOf, type ReplicaId } from '../raft/types.ts';
import { array, bulk, integer, ownError, type Reply } from '../resp/reply.ts';
import type { LeftOutNodes } from './left-out.ts';
import type { PeerQuestions } from './peer-questions.ts';

/*
 * Counts the subscribers of all nodes (PUBSUB NUMSUB), for clients that see a single server.
 *
 * portalocker's lock depends on this count: a worker subscribes to the lock's channel, and holds
 * the lock if it is the only subscriber. Each count asks the peers again, so of two workers that
 * subscribe through different nodes, the later one always sees the other.
 *
 * The subscribers of a node that doesn't answer aren't counted, as after a failover of Redis. That
 * node closes them when it is back (`left-out.ts`). A majority must answer, so that only one side
 * of a split can count.
 */

interface Peers {
  readonly questions: Pick<PeerQuestions, 'ask'>;
  readonly leftOut: Pick<LeftOutNodes, 'add'>;
}

const TOO_MANY_CHANNELS = ownError(
  'size',
  'ERR too many channels are being counted on this node; name fewer, or try again',
);

const NO_ANSWERS = ownError(
  'unavailable',
  "CLUSTERDOWN can't count the subscribers, because other nodes don't answer",
);

/** Replies as PUBSUB NUMSUB does. */
export function countSubscribers(
  { questions, leftOut }: Peers,
  voters: readonly ReplicaId[],
  channels: readonly ByteString[],
  reply: (reply: Reply) => void,
): void {
  const isAsked = questions.ask({
    topic: 'subscribers',
    args: channels,
    waitMsMax: limits.leaderWaitMs,
    isEnough: ({ byNode }) =>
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
