import type { Connection } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { measureCpu } from './idle.ts';
import type { BenchOptions } from './options.ts';

/*
 * Node 1 leads, and the waiting clients use node 2. Their locks are never released, so every wait
 * must stay in the queue, both while the cluster is idle and after node 1 is killed.
 */

const leaderId = 1;
const followerId = 2;
/** Each lock has its own connection, and a connection has room for 16,384 waits. */
const busyKeys = ['busy:1', 'busy:2', 'busy:3', 'busy:4'];
/** Outlasts the measurement. */
const longMs = 3_600_000;
const extensionPauseMs = 10;
/** The holders continue for this time after the waits are back, in case a stall follows. */
const aftermathMs = 1_000;
const eventMsMax = 60_000;

interface WaitsOptions extends Pick<BenchOptions, 'waitCounts' | 'seconds'> {
  /** The argument of `WAIT`. The negative control lets the waits run out. */
  readonly waitMs?: number;
}

/**
 * Returns a table with a row for each number of waits.
 *
 * @throws Error if a wait gets a result, or is missing from the queue before or after the failover
 */
export async function measureWaits(
  options: WaitsOptions,
  progress: (line: string) => void,
): Promise<readonly (readonly string[])[]> {
  const rows = [
    ['waits', 'idle follower, %', 'idle leader, %', 'stall ms', 'all back, ms', 'new leader'],
  ];
  for (const count of options.waitCounts) {
    progress(`waits: ${count}`);
    const group = await NodeGroup.start({ partitionCount: 1 });
    try {
      rows.push(await measureRow(group, count, options));
    } finally {
      await Promise.all(group.running.map((id) => group.end(id, 'SIGKILL')));
      await group.stop();
    }
  }
  return rows;
}

async function measureRow(
  group: NodeGroup,
  count: number,
  { seconds, waitMs = longMs }: WaitsOptions,
): Promise<string[]> {
  // An explicit transfer also keeps leadership from moving on its own.
  await eventually(`node ${leaderId} leads`, eventMsMax, async () => {
    await group.ask(leaderId, 'FENCEPOST', 'TRANSFER', 'ALL', `${leaderId}`);
    return (await group.leaders()).every((id) => id === leaderId) || undefined;
  });
  const waiters = await Promise.all(
    busyKeys.map((key, at) => {
      const share = Math.floor((count + at) / busyKeys.length);
      return queueWaits(group, { key, count: share, waitMs });
    }),
  );
  const measure = async (): Promise<string[]> => {
    // Gives V8 time to finish compiling, and to collect the garbage of the requests.
    await elapse(seconds * 1_000);
    const nodes = [followerId, leaderId].map((id) => group.server(id));
    const cpu = await measureCpu(nodes, seconds);
    const percents = cpu.map((share) => (share === undefined ? '-' : (share * 100).toFixed(1)));
    return [`${count}`, ...percents, ...(await measureFailover(group, count, waiters))];
  };
  return await Promise.race([measure(), ...waiters.map(({ failure }) => failure)]);
}

interface Waiter {
  /** Rejects when a wait gets a result, or the connection ends. */
  readonly failure: Promise<never>;
  /** Ends the pending `KPOLL`, so that the server reports any result that it still has. */
  flush(): Promise<unknown>;
}

async function queueWaits(
  group: NodeGroup,
  { key, count, waitMs }: { key: string; count: number; waitMs: number },
): Promise<Waiter> {
  const connection = await openHolder(group, followerId, key);
  const requests = Array.from({ length: count }, (_, id) => [
    ...['KLOCK', key, `waiter-${id}`, '30000'],
    ...['WAIT', `${waitMs}`, 'ASYNC', `${id}`],
  ]);
  const refusal = (await connection.sendAll(requests)).find((reply) => reply !== 'QUEUED');
  if (refusal !== undefined) throw new Error(`KLOCK ${key} replied ${refusal} instead of QUEUED`);
  const failure = poll(connection, key);
  // The caller awaits this promise only once all connections have queued their waits.
  failure.catch(() => undefined);
  return { failure, flush: () => connection.send('PING') };
}

async function openHolder(group: NodeGroup, node: number, key: string): Promise<Connection> {
  const connection = await group.connect(node);
  const token = await connection.send('KLOCK', key, 'holder', `${longMs}`);
  if (typeof token !== 'number') throw new Error(`KLOCK ${key} replied ${token}`);
  return connection;
}

/** Keeps a `KPOLL` in flight, because the server passes over the waits of a silent connection. */
async function poll(connection: Connection, key: string): Promise<never> {
  for (;;) {
    const results = await connection.send('KPOLL');
    if (!Array.isArray(results)) throw new Error(`KPOLL replied ${results}`);
    if (results.length > 0) {
      const [id, result] = results[0];
      throw new Error(`wait ${id} for ${key} got a result: ${result}`);
    }
  }
}

/** Returns the longest stall, the time until all waits are back, and the new leader. */
async function measureFailover(
  group: NodeGroup,
  count: number,
  waiters: readonly Waiter[],
): Promise<string[]> {
  const survivors = group.running.filter((id) => id !== leaderId);
  const holders = await Promise.all(
    survivors.map(async (id) => ({
      key: `held:${id}`,
      connection: await openHolder(group, id, `held:${id}`),
    })),
  );
  const observer = await group.connect(followerId);
  const queuedCount = await countWaits(observer);
  if (queuedCount !== count) {
    throw new Error(`${queuedCount} of ${count} waits are in the queue before the failover`);
  }
  if ((await group.leader()) !== leaderId) throw new Error(`node ${leaderId} no longer leads`);

  let isDone = false;
  const failOver = async (): Promise<number> => {
    const killedAtMs = monotonicMs();
    // The process has exited before the first count, so only a new leader can reply to it.
    await group.end(leaderId, 'SIGKILL');
    await eventually(`all ${count} waits return to the queue`, eventMsMax, async () =>
      (await countWaits(observer)) === count ? true : undefined,
    );
    const returnMs = monotonicMs() - killedAtMs;
    await elapse(aftermathMs);
    isDone = true;
    return returnMs;
  };
  const stalls = holders.map(({ connection, key }) => extendUntil(connection, key, () => isDone));
  const [returnMs, ...stallsMs] = await Promise.all([failOver(), ...stalls]);

  const newLeaderId = await group.leader();
  if (!survivors.includes(newLeaderId)) throw new Error(`node ${newLeaderId} still leads`);
  const keptCount = await countWaits(observer);
  if (keptCount !== count) {
    throw new Error(`${keptCount} of ${count} waits are in the queue after the failover`);
  }
  await Promise.all(waiters.map(({ flush }) => flush()));
  const newLeader = newLeaderId === followerId ? "the waits' node" : 'the other node';
  return [Math.max(...stallsMs).toFixed(0), returnMs.toFixed(0), newLeader];
}

async function countWaits(connection: Connection): Promise<number> {
  const replies = await Promise.all(
    busyKeys.map((key) => connection.ask(['KGET', key], eventMsMax)),
  );
  return replies.reduce<number>((sum, fields) => {
    if (!Array.isArray(fields)) throw new Error(`KGET replied ${fields}`);
    return sum + Number(fields[fields.indexOf('waiters') + 1]);
  }, 0);
}

/** Returns the time of the slowest extension, in milliseconds. */
async function extendUntil(
  connection: Connection,
  key: string,
  isDone: () => boolean,
): Promise<number> {
  let stallMs = 0;
  while (!isDone()) {
    const sentAtMs = monotonicMs();
    const reply = await connection.ask(['KEXTEND', key, 'holder', `${longMs}`], eventMsMax);
    if (typeof reply !== 'number') throw new Error(`KEXTEND replied ${reply}`);
    stallMs = Math.max(stallMs, monotonicMs() - sentAtMs);
    await elapse(extensionPauseMs);
  }
  return stallMs;
}
