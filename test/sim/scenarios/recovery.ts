import type { Reply } from '../../../src/resp/reply.ts';
import { Prng } from '../../harness/prng.ts';
import { check } from '../checkers/violation.ts';
import type { SimNode } from '../world/sim-node.ts';
import { QuietCluster } from './quiet-cluster.ts';

/*
 * A cluster starts over, or some of its nodes start from copies. The worst old holder has got its
 * lock just before that, so no request may be granted until its own time to live has passed, and
 * no write that may take a lock in the first minute. A holder that the data knows keeps its lock.
 * Meanwhile, leaders crash, all nodes lose power, and clients flush.
 *
 * A copy here only bears the mark of one, so all checkers apply. Those of `copies.ts` lose leases.
 */

const starts = ['start over', 'all copies', 'most copies', 'few copies'] as const;

/** Each fault stops log time for a while, and a restart loses the time since the last entry. */
const faultMsMax = 15_000;
const slackMs = 5_000;
const minuteMs = 60_000;

/** @throws Violation */
export async function runRecovery(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const start = starts[seed % starts.length];
  const cluster = await QuietCluster.start({
    seed,
    nodeCount: prng.pick([3, 3, 5]),
    partitionCount: 1 + prng.below(2),
    hasClockTokens: true,
    prepare: ({ nodes, world }) => {
      const onLeap = (partition: number, token: number) =>
        world.tokens.lost({ partition, term: 0 }, token);
      for (const node of nodes) node.folder = { isCopy: false, startsOver: false, onLeap };
      const { folder } = prng.pick(nodes);
      if (folder !== undefined) folder.startsOver = start === 'start over';
    },
  });
  if (start === 'few copies') {
    await copyOneByOne(cluster, prng);
    return await cluster.finish();
  }
  const { nodes, world } = cluster;
  const sinceMs = start === 'start over' ? 0 : world.scheduler.nowMs;
  const copyCount = start === 'all copies' ? nodes.length : (nodes.length + 1) / 2;
  if (start !== 'start over') {
    await askAsHolders(cluster, 'acquire');
    // An original that stays the leader has every lease, and needs no period.
    const { leader } = cluster;
    const others = nodes.filter((node) => node !== leader);
    await startFromCopies(cluster, [...others, leader].slice(-copyCount));
    await askAsHolders(cluster, 'extend');
    await askAsHolders(cluster, 'release');
  }
  await new Requests(cluster, prng, sinceMs).run();
  await cluster.finish();
}

const ifHeld = (check: string, body: string): string =>
  `if not redis.call('${check}', KEYS[1], 'owner') then return 0 end ${body} return 1`;
const expire = "redis.call('pexpire', KEYS[1], 600000)";
const count = (step: number): string => `redis.call('hincrby', KEYS[1], 'owner', ${step})`;
const score = (value: number): string => `redis.call('zadd', KEYS[1], ${value}, 'owner')`;

/** A reentrant lock with two holds, and a permit. Each script replies 1 if it succeeds. */
const holders = [
  {
    acquire: `${count(2)} return redis.call('pexpire', KEYS[1], 300000)`,
    extend: ifHeld('hget', expire),
    release: ifHeld('hget', count(-1)),
  },
  {
    acquire: `${score(1)} return 1`,
    extend: ifHeld('zscore', `${score(2)} ${expire}`),
    release: ifHeld('zscore', "redis.call('zrem', KEYS[1], 'owner')"),
  },
] as const;

async function askAsHolders(cluster: QuietCluster, step: 'acquire' | 'extend' | 'release') {
  for (const [at, scripts] of holders.entries()) {
    const args = ['EVAL', scripts[step], '1', `${cluster.key}held-${at}`];
    const reply = await cluster.ask(cluster.leader, args);
    check(
      reply?.kind === 'integer' && reply.value === 1,
      'a recovered holder can extend and release its lock',
      () => `${args.join(' ')}: ${JSON.stringify(reply)}`,
    );
  }
}

async function startFromCopies(cluster: QuietCluster, nodes: readonly SimNode[]): Promise<void> {
  for (const node of nodes) cluster.crash(node);
  await cluster.wait(100);
  for (const node of nodes) {
    if (node.folder !== undefined) node.folder.isCopy = true;
    node.start();
  }
  await cluster.wait(4_000);
  for (const { nodeId, folder } of nodes) {
    check(folder?.isCopy === false, 'a copy is accepted', () => `node ${nodeId}`);
  }
}

async function copyOneByOne(cluster: QuietCluster, prng: Prng): Promise<void> {
  for (const node of cluster.nodes) {
    await startFromCopies(cluster, [node]);
    if (prng.oneIn(2)) await crashLeader(cluster);
    const args = ['SET', `${cluster.key}${node.nodeId}`, 'owner', 'NX', 'EX', '600'];
    await cluster.expect(node, args, 'simple', 'a copied minority begins no recovery period');
  }
}

async function crashLeader(cluster: QuietCluster): Promise<void> {
  const { leader } = cluster;
  cluster.crash(leader);
  await cluster.wait(2_000);
  leader.start();
  await cluster.wait(3_000);
}

const script = `if redis.call('exists', KEYS[1]) == 1 then return nil end
  return redis.call('set', KEYS[1], 'owner', 'PX', ARGV[1])`;

const styles: readonly ((key: string, ttl: string) => readonly string[])[] = [
  (key, ttl) => ['SET', key, 'owner', 'NX', 'PX', ttl],
  (key, ttl) => ['EVAL', script, '1', key, ttl],
  (key, ttl) => ['KLOCK', key, 'owner', ttl, 'SHARED'],
  (key, ttl) => ['KLOCK', key, 'owner', ttl, 'WAIT', '1000'],
  (key, ttl) => ['KMLOCK', '1', key, 'owner', ttl, 'WAIT', '1000'],
];

const unlessTaken = (body: string): string =>
  `if redis.call('exists', KEYS[1]) == 1 then return nil end ${body} return ${expire}`;

/** The server can't tell how long these locks last, or that they are locks. */
const unknownStyles: readonly ((key: string) => readonly string[])[] = [
  (key) => ['SETNX', key, 'owner'],
  (key) => ['HSETNX', key, 'owner', 'me'],
  (key) => ['ZADD', key, 'NX', '1', 'owner'],
  (key) => ['HINCRBY', key, 'owner', '1'],
  (key) => ['EVAL', unlessTaken("redis.call('rpush', KEYS[1], 'owner')"), '1', key],
  (key) => ['EVAL', `${count(1)} return ${expire}`, '1', key],
];

/** Asks for free locks whose times to live are on both sides of the time since the recovery. */
class Requests {
  readonly #cluster: QuietCluster;
  readonly #prng: Prng;
  readonly #sinceMs: number;
  #lateMsMax: number;

  constructor(cluster: QuietCluster, prng: Prng, sinceMs: number) {
    this.#cluster = cluster;
    this.#prng = prng;
    this.#sinceMs = sinceMs;
    // The period has begun at some time between the recovery and now.
    this.#lateMsMax = this.#elapsedMs + slackMs;
  }

  get #elapsedMs(): number {
    return this.#cluster.world.scheduler.nowMs - this.#sinceMs;
  }

  async run(): Promise<void> {
    const cluster = this.#cluster;
    for (let round = 0; round < 4; round += 1) {
      if (round === 2)
        await cluster.wait(Math.max(0, minuteMs + this.#lateMsMax - this.#elapsedMs));
      for (const [at, style] of unknownStyles.entries()) {
        const key = `${cluster.key}${round}-unknown-${at}`;
        await this.#acquire(style(key), { key, ttlMs: 0 });
      }
      const increment = ['INCR', `${cluster.key}${round}-counter`];
      await cluster.expect(
        cluster.leader,
        increment,
        'integer',
        'a recovery period lets counters count',
      );
      for (const [at, style] of styles.entries()) {
        const ttlMs = Math.ceil(this.#elapsedMs * this.#prng.pick([0.1, 0.6, 1.2, 5]));
        const key = `${cluster.key}${round}-${at}`;
        await this.#acquire(style(key, `${ttlMs}`), { key, ttlMs });
      }
      await this.#disturb();
    }
    const ttlMs = Math.ceil(this.#elapsedMs) + 1_000;
    const waitMs = Math.min(this.#lateMsMax + 1_000, 55_000);
    const args = ['KLOCK', cluster.key, 'owner', `${ttlMs}`, 'WAIT', `${waitMs}`];
    await this.#acquire(args, { key: cluster.key, ttlMs });
  }

  async #acquire(args: readonly string[], { key, ttlMs }: { key: string; ttlMs: number }) {
    const cluster = this.#cluster;
    const reply = await cluster.ask(this.#prng.pick(cluster.nodes), args);
    const elapsedMs = this.#elapsedMs;
    const describe = () => `${args.join(' ')} after ${elapsedMs} ms: ${JSON.stringify(reply)}`;
    if (isGrant(reply)) {
      check(elapsedMs >= minuteMs, 'no write takes a lock in the first minute', describe);
      return check(
        elapsedMs >= ttlMs,
        'no lock is granted while an old holder may have it',
        describe,
      );
    }
    const isRefusal = reply?.kind === 'error' && reply.text.startsWith('TRYAGAIN ');
    check(isRefusal, 'a recovery period refuses with TRYAGAIN', describe);
    const isInTime = elapsedMs < Math.max(ttlMs, minuteMs) + this.#lateMsMax;
    check(isInTime, 'a lock is back once its time to live has passed', describe);
    await cluster.expect(cluster.leader, ['KGET', key], 'null', 'no lock is left behind');
  }

  async #disturb(): Promise<void> {
    const cluster = this.#cluster;
    const kind = this.#prng.pick(['flush', 'failover', 'power loss'] as const);
    if (kind === 'flush') {
      return await cluster.expect(
        cluster.leader,
        ['FLUSHALL'],
        'simple',
        'a majority has a leader',
      );
    }
    this.#lateMsMax += faultMsMax;
    if (kind === 'failover') return await crashLeader(cluster);
    for (const node of cluster.nodes) cluster.crash(node, true);
    for (const node of cluster.nodes) node.start();
    await cluster.wait(5_000);
  }
}

function isGrant(reply: Reply | undefined): boolean {
  return reply?.kind === 'simple' || reply?.kind === 'integer' || reply?.kind === 'array';
}
