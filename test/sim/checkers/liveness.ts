import type { CommittedState } from '../../../src/keyspace/committed-state.ts';
import { nodeOf } from '../../../src/raft/types.ts';
import { sha1Hex } from '../../harness/request.ts';
import { requestOf } from '../clients/operation.ts';
import type { SimNode } from '../world/sim-node.ts';
import type { World } from '../world/world.ts';
import { withdrawalMicrosMax } from './async-wait-checker.ts';
import { packedValueOf } from './edit-resolver.ts';
import type { LeaseBook } from './lease-book.ts';
import { check } from './violation.ts';

/** The cluster must have leaders again within this many ticks after the last fault. */
const settleTicks = 600;
/** After that, requests must succeed and replicas must catch up within this many ticks. */
const answerTicks = 200;
/** Leases keep expiring, so a replica may lag behind the commits by this many ticks. */
const lagTicks = 20;
/** No simulated client waits, or stops reading, for as long. */
const patienceMs = 20_000;
/** The longest pace of a short queue, the grace period, an offer, and a margin. */
const placeMsMax = 12_000;
const stepTicks = 10;
const probeTtlMs = 60_000;

/**
 * The liveness phase. The faults have ended, so within a limited number of ticks every node must
 * acquire a lock in every partition, and then all replicas of a group must have applied the same
 * entries. The phase ends as soon as that is so, and the clients have had a few healthy seconds.
 */
export async function probe(world: World, advance: (ms: number) => Promise<void>): Promise<void> {
  const { tickMs } = world.profile;
  let tickCount = 0;
  const waitUntil = async (isDone: () => boolean, ticksMax: number): Promise<void> => {
    for (; tickCount < ticksMax && !isDone(); tickCount += stepTicks) {
      await advance(stepTicks * tickMs);
    }
  };
  const catchUp = async (): Promise<void> => {
    await waitUntil(() => areMembersSettled(world), settleTicks);
    const indexes = committedIndexesOf(world);
    await waitUntil(() => areMembersSettled(world) && haveApplied(world, indexes), settleTicks);
  };
  await catchUp();
  await waitUntil(() => {
    // The timer of a crash can restart a node that the operator has removed and stopped since.
    if (areMembersSettled(world)) world.operator.finish();
    return world.isCalm;
  }, settleTicks);
  check(world.isCalm, 'progress after faults end', () => 'links or leaders keep changing');
  // A node may have found out meanwhile that its disk was rolled back.
  await catchUp();
  await world.applications?.finish(advance);
  world.logins.settle();
  await waitUntil(() => world.logins.haveAllRecovered, tickCount + answerTicks);
  world.logins.finish();
  world.stopClients();
  const stoppedAtMicros = world.scheduler.nowMicros;
  const { roster, replies } = world;
  const nodes = roster.of('joining', 'member');
  const open = new Set<string>();
  for (const { nodeId, process } of nodes) {
    for (const key of world.probeKeys()) {
      const owner = `probe.${nodeId}`;
      const name = `${key} at node ${nodeId}`;
      const request = requestOf(
        { kind: 'acquire', key: `${key}.${nodeId}`, owner, ttlMs: probeTtlMs },
        'own',
        { sha1Hex },
      );
      open.add(name);
      process?.ask(request.args, (reply, span) => {
        if (replies.check(request, reply, span).kind === 'done') open.delete(name);
      });
    }
  }
  await waitUntil(() => open.size === 0, tickCount + answerTicks - lagTicks);
  check(open.size === 0, 'progress after faults end', () => `no grant of ${[...open].join(', ')}`);
  await waitUntil(() => world.findOpenRequest() === undefined, tickCount + patienceMs / tickMs);
  const hanging = world.findOpenRequest();
  if (world.profile.asyncClientCount > 0) await advance(withdrawalMicrosMax / 1_000);
  await waitUntil(() => findPlaces(nodes) === undefined, tickCount + placeMsMax / tickMs);
  const due = committedIndexesOf(world);
  await advance(lagTicks * tickMs);
  check(hanging === undefined, 'no request hangs', () => `${hanging?.join(' ')}`);
  for (const [partition, committedIndex] of due.entries()) {
    checkMembers(partition, nodes);
    for (const { nodeId, process } of nodes) {
      const replica = process?.partitions?.[partition];
      const applied = replica?.appliedIndex ?? 0;
      const where = `node ${nodeId}, partition ${partition}`;
      check(applied >= committedIndex, 'replicas catch up after faults end', () => {
        return `${where} has applied ${applied} of ${committedIndex}`;
      });
      if (replica === undefined) continue;
      checkLeases(world.book, { partition, where, applied, committed: replica.keyspace.committed });
    }
  }
  for (const { nodeId, process } of nodes) {
    check(!process?.leaksRoom, 'the counts of waits return to zero', () => `node ${nodeId}`);
  }
  world.collections.finish();
  world.pipelines.finish();
  world.asyncWaits.settle(stoppedAtMicros);
  finishQueues(world, nodes);
}

function finishQueues({ profile, finals }: World, nodes: readonly SimNode[]): void {
  if (profile.queueClientCount === 0) return;
  const places = findPlaces(nodes);
  check(places === undefined, 'no place outlasts its client', () => `${places}`);
  finals.finish();
}

/** Describes a node that still has places or listeners, or still counts some. */
function findPlaces(nodes: readonly SimNode[]): string | undefined {
  for (const { nodeId, process } of nodes) {
    const { data = [], placeRoom } = process?.router?.partitions ?? {};
    const sizes = data.flatMap(({ places }) => [places.size, places.listenerCount]);
    const counts = [...sizes, placeRoom?.count ?? 0, placeRoom?.bytes ?? 0];
    if (counts.some((count) => count !== 0)) return `node ${nodeId} has ${counts.join()}`;
  }
  return undefined;
}

/** Returns whether exactly the intended members are the voters of every group. */
function areMembersSettled({ roster, groups }: World): boolean {
  const nodes = roster.of('joining', 'member');
  return groups.every(({ partition }) => {
    const replicas = nodes.map(({ process }) => process?.partitions?.[partition]);
    const leader = replicas.find((replica) => replica?.ready);
    const { voters = [], outgoing = [], learners = [] } = leader?.raft.configuration ?? {};
    if (voters.length !== nodes.length || outgoing.length + learners.length > 0) return false;
    return replicas.every((each) => each && voters.includes(each.raft.self));
  });
}

function committedIndexesOf({ groups }: World): readonly number[] {
  return groups.map(({ committedIndex }) => committedIndex);
}

/** @param indexes one for each partition */
function haveApplied({ roster }: World, indexes: readonly number[]): boolean {
  return roster.of('joining', 'member').every(({ process }) => {
    return indexes.every((index, at) => (process?.partitions?.[at]?.appliedIndex ?? 0) >= index);
  });
}

/** Checks that all membership changes are complete: exactly these nodes are voters. */
function checkMembers(partition: number, nodes: readonly SimNode[]): void {
  const wanted = nodes.map(({ nodeId }) => nodeId);
  const replicas = nodes.map(({ process }) => process?.partitions?.[partition]?.raft);
  const leader = replicas.find((raft) => raft?.role === 'leader');
  // A single node has no membership changes.
  if (nodes.length < 2) return;
  const { voters = [], outgoing = [], learners = [] } = leader?.configuration ?? {};
  const found = voters.map(nodeOf).sort((left, right) => left - right);
  const settled = outgoing.length === 0 && learners.length === 0;
  check(settled && found.join() === wanted.join(), 'membership changes complete', () => {
    const others = [outgoing, learners].map((ids) => ids.map(nodeOf).join());
    const has = `voters ${found.join()}, outgoing ${others[0]}, learners ${others[1]}`;
    return `partition ${partition} has ${has}, expected ${wanted.join()}`;
  });
}

/**
 * Checks that a replica has exactly the leases recorded in the log, even if it has started from a
 * snapshot.
 */
export function checkLeases(book: LeaseBook, seen: SeenLeases): void {
  const { partition, where, applied, committed } = seen;
  for (const { db, key } of book.keysOf(partition)) {
    const wanted = book.leaseAt(db, key, applied, partition);
    const found = committed.find(db, key);
    const same =
      (found && packedValueOf(found)) === wanted?.value &&
      found?.token === wanted?.token &&
      found?.expiresAtMs === wanted?.expiresAtMs;
    check(same, 'no lease is lost', () => {
      return `${where}: ${key} is held by ${found?.value}, but the log says ${wanted?.value}`;
    });
  }
}

export interface SeenLeases {
  readonly partition: number;
  readonly where: string;
  readonly applied: number;
  readonly committed: Pick<CommittedState, 'find'>;
}
