import { expect } from 'vitest';
import { FreezingCluster } from '../../harness/freezing-cluster.ts';
import { type Answer, plainReply } from '../../harness/small-client.ts';

export type Args = readonly string[];

export const LATE = expect.stringMatching(/^LATE /);
const words = (args: Args | string): Args => (typeof args === 'string' ? args.split(' ') : args);
export const script = (text: string, ...values: string[]): Args => [
  'EVAL',
  text,
  '1',
  'k',
  ...values,
];
export const ifOwner = (call: string): Args =>
  script(`if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(${call}) end`, 'a');

/** Node 2 leads at first. Node 1 is never delayed. */
export function start(options = {}) {
  const cluster = new FreezingCluster(options).lead(2);
  const ask = (args: Args | string, id = 1): unknown => {
    const client = cluster.node(id).open();
    const answer = client.run(...words(args));
    cluster.settle();
    for (let tick = 0; tick < 100 && !answer.isDone; tick += 1) cluster.run(50);
    return plainReply(answer);
  };
  return { cluster, ask };
}

export interface Delay {
  readonly before?: readonly (Args | string)[];
  readonly delayed: readonly (Args | string)[];
  /** Runs through node 1 during the delay. */
  readonly meanwhile?: readonly (Args | string)[];
  /** Follows `delayed` on a second connection to the same node, which stays open. */
  readonly delayedToo?: readonly (Args | string)[];
  readonly hangsUp?: boolean;
  readonly ms?: number;
}

type Fault = (cluster: FreezingCluster, send: () => void) => () => void;

const freeze =
  (id: number): Fault =>
  (cluster, send) => {
    cluster.freeze(id);
    return () => cluster.resume(id, send);
  };

/** The node of the client, and how its commands are delayed. Returns the end of the fault. */
export const faults: Readonly<Record<string, readonly [number, Fault]>> = {
  'a frozen follower': [3, freeze(3)],
  'a frozen leader': [2, freeze(2)],
  'a stalled link': [
    3,
    (cluster, send) => {
      cluster.stall(3);
      send();
      return () => cluster.heal();
    },
  ],
  'a link that stalls and breaks': [
    3,
    (cluster, send) => {
      cluster.stall(3);
      send();
      return () => {
        cluster.isolate(3);
        cluster.heal();
      };
    },
  ],
};

export function delay(fault: string, steps: Delay, { cluster, ask } = start()) {
  const { before = [], delayed, meanwhile = [], hangsUp = true, ms = 1_500 } = steps;
  const [id, begin] = faults[fault] ?? [];
  if (id === undefined || begin === undefined) throw new Error(`no fault ${fault}`);
  for (const args of before) ask(args, id);
  const [client, second] = [cluster.node(id).open(), cluster.node(id).open()];
  cluster.run(100);
  const answers: Answer[] = [];
  const end = begin(cluster, () => {
    for (const args of delayed) answers.push(client.run(...words(args)));
    for (const args of steps.delayedToo ?? []) answers.push(second.run(...words(args)));
    if (hangsUp) client.connection.endInput();
  });
  cluster.run(ms);
  expect(answers.some(({ request }) => request?.isDone && request.chain)).toBe(false);
  for (const args of meanwhile) expect(`${ask(args)}`).not.toMatch(/^[A-Z]{3,} /);
  end();
  cluster.run(1_500);
  return { ask, cluster, replies: answers.map(plainReply) };
}

export const setNx = 'SET k a NX PX 60000';
export const enter = script(
  "redis.call('hincrby', KEYS[1], 'a', 1) redis.call('pexpire', KEYS[1], 60000)",
);
export const join = (name: string): Args =>
  script("redis.call('zadd', KEYS[1], 1, ARGV[1]) redis.call('pexpire', KEYS[1], 60000)", name);

export const read = (name: string): Args =>
  script("redis.call('sadd', KEYS[1], ARGV[1]) redis.call('pexpire', KEYS[1], 60000)", name);
