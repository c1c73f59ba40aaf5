import { expect, test } from 'vitest';
import { plainReply } from '../../harness/small-client.ts';
import { SmallCluster, type SmallClusterOptions } from '../../harness/small-cluster.ts';
import { delay, faults, start as startDelays } from '../../policies/late/delays.ts';

const TOKEN = expect.any(Number);
const ENDED = expect.stringMatching(/^ERR this owner has released the lock with FINAL/);

function start(options: SmallClusterOptions = {}) {
  const cluster = new SmallCluster(options).lead(1).run(100);
  const send = (line: string, nodeId = 3) => cluster.node(nodeId).open().say(line);
  const ask = (line: string, nodeId = 3) => {
    const answer = send(line, nodeId);
    cluster.settle();
    return plainReply(answer);
  };
  return { cluster, send, ask };
}

test.each(['', ' SHARED', ' LIMIT 2'])('every copy of a final release replies 1 (%s)', (mode) => {
  const { cluster, ask } = start();
  const release = `KUNLOCK k a FINAL ${ask(`KLOCK k a 60000${mode}`)}`;
  expect([ask(release), ask('KLOCK k b 60000'), ask(release, 1)]).toEqual([1, TOKEN, 1]);
  cluster.kill(1);
  cluster.run(2_000);
  expect([ask(release), ask('GET k')]).toEqual([1, 'b']);
});

test('an ended owner gets no lock for two minutes, also from the next leader', () => {
  const { cluster, ask } = start();
  const attempts = [
    'KLOCK k a 1000',
    'KLOCK k a 1000 QUEUE 0',
    'KLOCK k a 1000 WAIT 5',
    'KMLOCK 2 j k a 1000',
  ];
  expect(ask('KUNLOCK k a FINAL 0')).toBe(0);
  expect(attempts.map((line) => ask(line))).toEqual(attempts.map(() => ENDED));
  expect([ask('KLOCK j a 1000'), ask('KLOCK k b 1000')]).toEqual([TOKEN, TOKEN]);
  cluster.lead(2).run(119_000);
  expect(ask('KLOCK k a 1000')).toEqual(ENDED);
  cluster.run(4_000);
  expect(ask('KLOCK k a 1000')).toEqual(TOKEN);
  expect(cluster.nodes.map((node) => node.partition(1).policies.endedOwners.size)).toEqual([
    0, 0, 0,
  ]);
});

test('an ended owner gets no lock through a handover', () => {
  const { ask } = start();
  ask('KLOCK k a 60000');
  ask('KUNLOCK k b FINAL 0');
  expect([ask('SET k b IFEQ a PX 1000'), ask('SET k c IFEQ a PX 1000')]).toEqual([ENDED, 'OK']);
});

test('a release is final before it is committed, but not if its entry is lost', () => {
  const { cluster, send, ask } = start();
  const token = ask('KLOCK k a 60000');
  const pair = [send('KUNLOCK j a FINAL 0', 1), send('KLOCK j a 1000', 1)];
  cluster.settle();
  expect(pair.map(plainReply)).toEqual([0, ENDED]);
  cluster.isolate(1);
  const lost = send(`KUNLOCK k a FINAL ${token}`, 1);
  cluster.settle();
  lost.client.close();
  cluster.run(8_000);
  cluster.heal();
  cluster.run(500).lead(1);
  expect([plainReply(lost), ask('KEXTEND k a 1000')]).toEqual([
    expect.not.stringMatching(/^1$/),
    token,
  ]);
});

test('a final release waits for the syncs only if it frees a lease', () => {
  const { cluster, send, ask } = start();
  const token = ask('KLOCK k a 60000');
  for (const node of cluster.nodes)
    Object.assign(node, { holdsWrites: true, reportsWritten: true });
  expect([ask('KUNLOCK k b FINAL 0'), ask('KUNLOCK k c FINAL 0')]).toEqual([0, 0]);
  const release = send(`KUNLOCK k a FINAL ${token}`);
  cluster.settle();
  expect(plainReply(release)).toBe('waits');
});

test.each(Object.keys(faults))('a final release applies after %s, however late it is', (fault) => {
  const releaseWith = (options: string) => {
    const started = startDelays();
    const steps = { before: ['KLOCK k a 60000'], meanwhile: ['KEXTEND k a 60000'] };
    delay(fault, { ...steps, delayed: [`KUNLOCK k a${options}`], ms: 2_000 }, started);
    return started.ask('EXISTS k');
  };
  expect([releaseWith(''), releaseWith(' FINAL 0')]).toEqual([1, 0]);
});

test('a token spares a later lease of its owner, and 0 ends any', () => {
  const { ask } = start();
  const first = ask('KLOCK k a 60000');
  ask('KFORCE k');
  ask('KLOCK k a 60000');
  expect([ask(`KUNLOCK k a FINAL ${first}`), ask('EXISTS k')]).toEqual([0, 1]);
  expect([ask('KUNLOCK k a FINAL 0'), ask('EXISTS k')]).toEqual([0, 0]);
});

test('a final release ends the waits of its owner, even if it frees a lease', () => {
  const { cluster, send, ask } = start();
  ask('KLOCK k a 60000');
  ask('KLOCK j holder 60000');
  const wait = send('KMLOCK 2 j k a 60000 WAIT 30000', 2);
  ask('KMLOCK 2 j k a 60000 QUEUE 0');
  ask('KMUNLOCK 2 j k a FINAL 0');
  ask('KUNLOCK j holder');
  cluster.run(50);
  expect([plainReply(wait), ask('EXISTS j k')]).toEqual([null, 0]);
});

test('KMUNLOCK counts the leases up to its token, the same for every copy', () => {
  const { ask } = start();
  const tokens = ask('KMLOCK 3 i j k a 60000') as number[];
  ask('KFORCE i');
  const release = `KMUNLOCK 3 i j k a FINAL ${Math.max(...tokens)}`;
  expect([ask(release), ask(release), ask('EXISTS i j k')]).toEqual([2, 2, 0]);
  expect(ask('KLOCK j a 1000')).toEqual(ENDED);
});

test.each(['', ' SHARED'])(
  'KEEP counts from the grant, and its expiry is a release (%s)',
  (mode) => {
    const { cluster, ask } = start();
    const release = `KUNLOCK k a FINAL ${ask(`KLOCK k a 3000${mode}`)} KEEP 5000`;
    cluster.run(1_000);
    expect([ask(release), ask('PTTL k')]).toEqual([1, 4_000]);
    cluster.run(1_000);
    expect([ask(release), ask('KEXTEND k a 60000'), ask('PTTL k')]).toEqual([1, null, 3_000]);
    cluster.run(3_200);
    const { events } = cluster.node(1).partition(1).keyspace.history.counts;
    expect([ask('EXISTS k'), ask(release), events.expired, events.released]).toEqual([0, 1, 0, 1]);
    expect(Object(ask('KDOCTOR')).findings).toEqual([]);
  },
);

test.each(['', ' SHARED'])('a recovery period accepts final releases (%s)', (mode) => {
  const { cluster, ask } = start();
  const [kept, freed] = [...'jk'].map((key) => ask(`KLOCK ${key} a 60000${mode}`));
  const partition = cluster.node(1).partition(1);
  partition.policies.recovery.callFor(partition.keyspace);
  cluster.run(50);
  expect(ask('KLOCK i a 1000')).toMatch(/^TRYAGAIN the server has recovered/);
  const releases = ['i a FINAL 0', `j a FINAL ${kept} KEEP 90000`, `k a FINAL ${freed}`];
  expect(releases.map((line) => ask(`KUNLOCK ${line}`))).toEqual([0, 1, 1]);
});

test.each(['', ' SHARED'])('an owner stays ended as long as its kept lease lasts (%s)', (mode) => {
  const { cluster, ask } = start();
  const acquisition = `KLOCK k a 600000${mode}`;
  const release = `KUNLOCK k a FINAL ${ask(acquisition)} KEEP 2000`;
  expect(ask(release)).toBe(1);
  cluster.node(1).partition(1).policies.endedOwners.expire(Number.MAX_SAFE_INTEGER);
  const late = [acquisition, 'KMLOCK 1 k a 600000', 'KEXTEND k a 600000', `${release}0`, 'PTTL k'];
  expect(late.map((line) => ask(line))).toEqual([ENDED, ENDED, null, 1, 2_000]);
});

test.each(['SET k b', 'SET k b KEEPTTL', 'SET k b IFEQ a PX 5000', 'GETSET k b'])(
  'the owner that replaces a kept lease has not ended: %s',
  (line) => {
    const { ask } = start();
    ask(`KUNLOCK k a FINAL ${ask('KLOCK k a 60000')} KEEP 2000`);
    ask(line);
    expect(ask('KEXTEND k b 60000')).toEqual(TOKEN);
  },
);

test('KEEP releases at once if the job has lasted longer', () => {
  const { cluster, ask } = start();
  const token = ask('KLOCK k a 60000');
  cluster.run(1_000);
  expect([ask(`KUNLOCK k a FINAL ${token} KEEP 500`), ask('EXISTS k')]).toEqual([1, 0]);
});

test.each([
  ['KUNLOCK k a FINAL', 'syntax error'],
  ['KUNLOCK k a FINAL x', 'not an integer'],
  ['KUNLOCK k a FINAL -1', 'not an integer'],
  ['KUNLOCK k a FINAL 0 FINAL 0', 'syntax error'],
  ['KUNLOCK k a FINAL 0 CALL 1', 'syntax error'],
  ['KUNLOCK k a FINAL 0 KEEP 0 KEEP 5', 'syntax error'],
  ['KUNLOCK k a KEEP 5', 'KEEP needs FINAL'],
  ['KUNLOCK k a FINAL 0 KEEP 90000', "longer than 'max-ttl'"],
  ['KMUNLOCK 1 k a EPHEMERAL', 'syntax error'],
  ["EVAL return(redis.call('kunlock',KEYS[1],'a','FINAL',0)) 1 k", 'script or transaction'],
])('%s gets an error, and ends nothing', (line, text) => {
  const { cluster, ask } = start();
  cluster.ttlMsMax = 60_000;
  const token = ask('KLOCK k a 60000');
  expect([ask(line), ask('KEXTEND k a 1000')]).toEqual([expect.stringContaining(text), token]);
});
