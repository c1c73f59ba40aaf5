import type { CommittedState } from '../../../src/keyspace/committed-state.ts';
import { grantWithId } from '../../../src/keyspace/grant.ts';
import { type Lease, leaseOf, tokenOf } from '../../../src/keyspace/lease.ts';
import { Prng } from '../../harness/prng.ts';
import type { Invariant } from '../checkers/invariants.ts';
import { check } from '../checkers/violation.ts';
import type { SimNode } from '../world/sim-node.ts';
import { QuietCluster } from './quiet-cluster.ts';
import { stateAt } from './sick-parts.ts';

/*
 * Plants a difference in one replica, as a bug would, and follows the node until it is replaced.
 * `World` checks the other direction in every run: no node is reported without such a difference.
 */

type Plant = (state: CommittedState, held: Lease) => void;

function change(state: CommittedState, lease: Lease): void {
  state.apply({ kind: 'put', lease: leaseOf(lease), minted: false }, 0);
}

function move(state: CommittedState, held: Lease, fields: Partial<Lease>): void {
  state.apply({ kind: 'delete', db: held.db, key: held.key }, 0);
  state.restoreLease(leaseOf({ ...held, ...fields }));
}

export const differences = {
  'lost lease': (state, { db, key }) => state.apply({ kind: 'delete', db, key }, 0),
  'extra lease': (state, held) => state.restoreLease(leaseOf({ ...held, key: 'extra' })),
  key: (state, held) => move(state, held, { key: 'misread' }),
  database: (state, held) => move(state, held, { db: 1 }),
  token: (state, held) => move(state, held, { token: tokenOf(held.token + 1) }),
  owner: (state, held) => change(state, { ...held, value: 'misread' }),
  expiry: (state, held) => change(state, { ...held, expiresAtMs: held.expiresAtMs - 1 }),
  'server expiry': (state, held) =>
    change(state, { ...held, serverExpiresAtMs: held.serverExpiresAtMs + 1 }),
  grant: (state, held) => change(state, { ...held, grant: grantWithId(held.grant, 'c') }),
  element: (state, held) => {
    const hash = state.find(0, `${held.key}.hash`);
    if (hash?.elements === undefined) throw new Error('the hash is packed');
    const draft = hash.elements.draft();
    draft.applyAll([{ kind: 'delete', name: 'field7' }]);
    change(state, { ...hash, elements: draft.finish(hash.elements.id) });
  },
  'token counter': (state) => {
    const { lastToken, tokenCeiling } = state;
    state.restoreTokens({ lastToken: tokenOf(lastToken - 1), tokenCeiling, flushedTokens: [] });
  },
  'token ceiling': (state) => state.apply({ kind: 'token-ceiling', token: tokenOf(99) }, 0),
  script: (state) => state.restoreScript('0'.repeat(40), 'return 1'),
} satisfies Record<string, Plant>;

export type Difference = keyof typeof differences;

export const differenceKinds = Object.keys(differences) as readonly Difference[];

/** A sample is due within 14 s, and the rest is for reports and the handover. */
export const reportMs = 16_000;

/** Returns a cluster in which a lock is held. Unless that expires, its log has no time entries. */
export async function startHolding(
  options: Parameters<typeof QuietCluster.start>[0],
  expires = true,
): Promise<QuietCluster> {
  const cluster = await QuietCluster.start(options);
  const { key, leader } = cluster;
  await cluster.ask(leader, ['SET', key, 'holder', 'NX', ...(expires ? ['PX', '3600000'] : [])]);
  const fields = Array.from({ length: 200 }, (_, at) => [`field${at}`, '1']).flat();
  await cluster.ask(leader, ['HSET', `${key}.hash`, ...fields]);
  await cluster.wait(1_000 + new Prng(options.seed).below(20_000));
  return cluster;
}

export function plant({ world, key }: QuietCluster, node: SimNode, kind: Difference): void {
  const state = node.process?.partitions?.[1]?.keyspace.committed;
  const held = state?.find(0, key);
  if (state === undefined || held === undefined) throw new Error('the node lacks the lock');
  world.corruptedIds.add(node.nodeId);
  differences[kind](state, held);
}

/** @throws Violation */
export async function runDivergence(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const kind = differenceKinds[seed % differenceKinds.length] ?? 'key';
  const options = { seed, nodeCount: 3, partitionCount: prng.pick([1, 3]) };
  const cluster = await startHolding(options, kind.includes('expiry') || prng.oneIn(2));
  const wrong = cluster.node(1 + (seed % 3));
  plant(cluster, wrong, kind);
  await cluster.wait(reportMs);
  checkNamed(cluster, wrong, `a different ${kind} is reported`);
  await failOver(cluster, wrong, prng);
  cluster.crash(wrong, true);
  await cluster.ask(cluster.leader, ['FLUSHALL']);
  wrong.start();
  await cluster.wait(8_000);
  checkNamed(cluster, wrong, 'a node stays diverged after a restart');
  await cluster.expect(cluster.leader, ['SET', cluster.key, 'last', 'NX'], 'simple', progress);
  const replace = ['FENCEPOST', 'REPLACE', `${wrong.nodeId}`];
  await cluster.expect(prng.pick(cluster.nodes), replace, 'simple', healing);
  await cluster.wait(10_000);
  cluster.world.corruptedIds.clear();
  await cluster.wait(reportMs);
  for (const node of cluster.nodes) check(stateAt(node) === 'ok', healing, () => stateAt(node));
  await cluster.expect(wrong, replace, 'error', 'only a diverged node is replaced');
  await cluster.expect(
    wrong,
    ['FENCEPOST', 'TRANSFER', 'all', `${wrong.nodeId}`],
    'simple',
    healing,
  );
  await cluster.expect(wrong, ['SET', cluster.key, 'rival', 'NX'], 'null', exclusion);
  await cluster.finish();
}

const progress = 'a diverged node still counts towards the majority';
const exclusion = 'a diverged node grants no held lock';
const healing = 'a replaced node is healthy';

/** Kills the leader, at times while only the diverged node has its last entry. */
async function failOver(cluster: QuietCluster, wrong: SimNode, prng: Prng): Promise<void> {
  const { leader, key, world } = cluster;
  const sound = prng.pick(cluster.nodes.filter((node) => node !== leader && node !== wrong));
  const isBehind = prng.oneIn(2);
  if (isBehind) world.network.block(leader.nodeId, sound.nodeId, 'connection');
  await cluster.expect(leader, ['SET', `${key}.new`, 'holder', 'NX'], 'simple', progress);
  if (!isBehind) await cluster.wait(500);
  const countElections = (): unknown => wrong.process?.partitions?.[1]?.counts.leaderChanges;
  const before = countElections();
  cluster.crash(leader, prng.oneIn(2));
  world.network.unblock(leader.nodeId, sound.nodeId);
  await cluster.wait(4_000);
  check(cluster.findLeader() === sound, progress, () => stateAt(sound));
  check(
    isBehind || countElections() === before,
    'a diverged node wins no needless election',
    () => {
      return `node ${wrong.nodeId} was elected`;
    },
  );
  for (const held of [key, `${key}.new`]) {
    await cluster.expect(wrong, ['SET', held, 'rival', 'NX'], 'null', exclusion);
    await cluster.expect(wrong, ['DEL', held], 'integer', progress);
    await cluster.expect(wrong, ['SET', held, 'next', 'NX'], 'simple', 'no lock is left behind');
  }
  const replace = ['FENCEPOST', 'REPLACE', `${wrong.nodeId}`];
  await cluster.expect(wrong, replace, 'error', 'a needed voter keeps its log');
  leader.start();
  await cluster.wait(reportMs);
}

function checkNamed({ nodes }: QuietCluster, wrong: SimNode, invariant: Invariant): void {
  const expected = `degraded: node ${wrong.nodeId} has different data than the majority`;
  for (const node of nodes) {
    check(stateAt(node).startsWith(expected), invariant, () => stateAt(node));
  }
  const led = wrong.process?.partitions?.filter(({ raft }) => raft.isLeader) ?? [];
  check(led.length === 0, 'a diverged node hands over', () => `it leads ${led.length} partitions`);
}
