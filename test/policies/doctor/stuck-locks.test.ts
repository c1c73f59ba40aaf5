import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { ownerWithMinimumHold } from '../../../src/base/minimum-hold.ts';
import { symfonyScripts } from '../../comparison/scripts.ts';
import { Client } from '../../harness/small-client.ts';
import { Clinic, type Patient, RANDOM_A, RANDOM_B, RELEASE } from './clinic.ts';

const hourMs = 3_600_000;

interface Library {
  acquire(client: Patient, key: string, owner: string): unknown;
  release(client: Patient, key: string, owner: string): unknown;
  /** By default, a rival tries to acquire the lock. */
  want?(client: Patient, key: string, owner: string): unknown;
}

const plain: Library = {
  acquire: (client, key, owner) => client.say(`SET ${key} ${owner} NX PX ${hourMs}`),
  release: (client, key) => client.say(`DEL ${key}`),
};

const kunlock: Library['release'] = (client, key, owner) => client.say(`KUNLOCK ${key} ${owner}`);

const libraries: Record<string, Library> = {
  'SET NX and a script': {
    ...plain,
    release: (client, key, owner) => client.eval(RELEASE, `${key} ${owner}`),
  },
  'no expiry': { ...plain, acquire: (client, key) => client.say(`SETNX ${key} 1`) },
  'SETNX and EXPIRE': {
    ...plain,
    acquire: (client, key) => client.say(`SETNX ${key} 1`) && client.say(`EXPIRE ${key} 3600`),
  },
  'a rival that only looks': { ...plain, want: (client, key) => client.say(`GET ${key}`) },
  'a release that leaves a short time': {
    ...plain,
    release: (client, key) => client.say(`SET ${key} done XX PX 50`),
  },
  'a hash': {
    ...plain,
    acquire: (client, key, owner) =>
      client.eval(
        `if redis.call('exists',KEYS[1])==1 then return redis.call('pttl',KEYS[1]) end
         redis.call('hincrby',KEYS[1],ARGV[1],1) redis.call('pexpire',KEYS[1],${hourMs})`,
        `${key} ${owner}`,
      ),
  },
  'a sorted set': {
    acquire: (client, key, owner) =>
      client.eval(symfonyScripts.write, `${key} 0 ${owner} ${hourMs}`),
    release: (client, key, owner) => client.eval(symfonyScripts.release, `${key} ${owner}`),
  },
  'a waiter': {
    acquire: (client, key, owner) => client.say(`KLOCK ${key} ${owner} ${hourMs}`),
    release: kunlock,
    want: ({ client }, key, owner) => client.say(`KLOCK ${key} ${owner} 1000 WAIT ${hourMs}`),
  },
  'a reader': {
    acquire: (client, key, owner) => client.say(`KLOCK ${key} ${owner} ${hourMs} SHARED`),
    release: kunlock,
    want: (client, key, owner) => client.say(`KLOCK ${key} ${owner} 1000`),
  },
};

function work(clinic: Clinic, { library = plain, heldMs = 200, count = 5 } = {}): Clinic {
  for (let id = 0; id < count; id += 1) {
    library.acquire(clinic.billing, `sync:${id}`, RANDOM_A);
    library.release(clinic.wait(heldMs).billing, `sync:${id}`, RANDOM_A);
  }
  return clinic;
}

function die(clinic: Clinic, library = plain): Clinic {
  library.acquire(clinic.billing, 'sync:42', RANDOM_A);
  clinic.billing.client.close();
  (library.want ?? library.acquire)(clinic.wait(100).mailer, 'sync:42', RANDOM_B);
  return clinic;
}

const stuckIn = (clinic: Clinic, patient?: Patient) =>
  clinic.groups(patient).filter(({ kind }) => kind === 'stuck-lock');

test.each(Object.entries(libraries))('names a stuck lock, until it is freed: %s', (_, library) => {
  const clinic = die(work(new Clinic(), { library }), library);
  expect(stuckIn(clinic.wait(55_000))).toEqual([]);
  const found = stuckIn(clinic.wait(15_000));
  expect(found).toMatchObject([{ key: 'sync:42', 'client-name': 'billing', serious: 0 }]);
  const [, token, owner] = /--token (\d+)(?: --owner '(.*)')?$/.exec(`${found[0]?.remedy}`) ?? [];
  const force = `KFORCE sync:42${owner ? ` OWNER ${owner}` : ''} TOKEN`;
  expect(clinic.cron.say(`${force} ${Number(token) - 1}`)).toBe(0);
  expect(clinic.cron.say(`${force} ${token}`)).toBe(1);
  expect(stuckIn(clinic)).toEqual([]);
});

test.each([
  ['first', 2 * hourMs],
  ['last', hourMs / 2],
])('names the dead one of 100 readers, which expires %s', (_, othersMs) => {
  const clinic = work(new Clinic());
  clinic.billing.say(`KLOCK sync:42 ${RANDOM_A} ${hourMs} SHARED`);
  clinic.billing.client.close();
  clinic.wait(100);
  for (let id = 1; id < 100; id += 1) clinic.cron.say(`KLOCK sync:42 r${id} ${othersMs} SHARED`);
  clinic.mailer.say(`KLOCK sync:42 ${RANDOM_B} 1000`);
  const remedy = expect.stringContaining(`--owner '${RANDOM_A}'`);
  expect(stuckIn(clinic.wait(70_000))).toMatchObject([{ 'client-name': 'billing', remedy }]);
});

test('the finding has the facts of all nodes, is counted once, and survives a failover', () => {
  const clinic = die(work(new Clinic({ nodeCount: 3 })));
  plain.acquire(clinic.cron, 'sync:42', 'c');
  const message = expect.stringMatching(
    new RegExp(
      '^sync:42: billing .10.0.0.7. has held the lock for [0-9.]+ s. Its ' +
        'connection closed at ..:.. UTC. Other clients have been refused 2 times. Locks like ' +
        'this one are usually released within 200 ms',
    ),
  );
  expect(clinic.wait(70_000).messages).toEqual([message]);
  clinic.cluster.lead(2);
  expect(clinic.wait(10_000).messages).toEqual([message]);
  expect(clinic.cluster.nodes.flatMap(({ log }) => log.doctorEvents)).toHaveLength(1);
  clinic.cron.say('ACL SETUSER ann on >pw ~other +@all');
  clinic.cron.say('AUTH ann pw');
  expect(clinic.groups(clinic.cron)).toEqual([]);
});

describe('if another connection has had the port of the holder', () => {
  /** `billing` holds the lock through node 3, and node 1 leads. */
  function hold(): Clinic {
    const clinic = work(new Clinic({ nodeCount: 3 }));
    plain.acquire(clinic.billing, 'sync:42', RANDOM_A);
    plain.acquire(clinic.open('rival', '10.0.0.2', 1), 'sync:42', RANDOM_B);
    return clinic;
  }

  function reusePort({ billing, cluster }: Clinic, nodeId: number): Client {
    const client = new Client(cluster.node(nodeId), billing.client.session.peerAddress);
    expect(client.ask('EXISTS', 'unrelated')).toMatchObject({ kind: 'integer' });
    return client;
  }

  function claimOf(clinic: Clinic): string | undefined {
    const [finding] = stuckIn(clinic.wait(70_000), clinic.open('', '10.0.0.2', 1));
    return /may still be connected|closed at ..:../.exec(`${finding?.message}`)?.[0];
  }

  test.each([1, 2])('on node %i, a connected holder is not called closed', (nodeId) => {
    const clinic = hold();
    reusePort(clinic, nodeId).close();
    expect(claimOf(clinic)).toBe('may still be connected');
  });

  test('a holder whose node is unreachable is not called closed', () => {
    const clinic = hold();
    reusePort(clinic, 2).close();
    clinic.cluster.isolate(3);
    expect(claimOf(clinic)).toBe('may still be connected');
  });

  test('later on the same node, its time is not taken for that of the holder', () => {
    const clinic = hold();
    clinic.billing.client.close();
    reusePort(clinic.wait(45_000), 3).close();
    expect(claimOf(clinic)).toBe('may still be connected');
  });

  test('later on another node, the finding has the time of the holder', () => {
    const clinic = hold();
    clinic.billing.client.close();
    const time = new Date(clinic.cluster.node(3).wallMs).toISOString().slice(11, 16);
    reusePort(clinic.wait(45_000), 2).close();
    expect(new Date(clinic.cluster.node(2).wallMs).toISOString()).not.toContain(`T${time}`);
    expect(claimOf(clinic)).toBe(`closed at ${time}`);
  });
});

test.each(['DEL sync:42', 'FLUSHALL', 'EXPIRE sync:42 7200'])('%s ends the finding', (line) => {
  const clinic = die(work(new Clinic())).wait(70_000);
  expect(stuckIn(clinic)).toHaveLength(1);
  clinic.cron.say(line);
  expect(stuckIn(clinic)).toEqual([]);
});

test('the first refusal of an old lock is enough, and freeing it teaches no longer time', () => {
  const clinic = work(new Clinic());
  for (const line of ['DEL sync:42', 'KFORCE sync:42', 'DEL sync:42']) {
    const worker = clinic.open('worker');
    plain.acquire(worker, 'sync:42', 'a');
    worker.client.close();
    plain.acquire(clinic.wait(70_000).mailer, 'sync:42', 'b');
    expect(stuckIn(clinic.wait(8_000))).toHaveLength(1);
    clinic.cron.say(line);
  }
});

test.each([
  [300, false, 0],
  [300, true, 1],
  [600, false, 1],
])('a lease of %i s, connection closed: %s, gives %i findings', (seconds, isClosed, count) => {
  const library: Library = {
    ...plain,
    acquire: (client, key) => client.say(`SET ${key} 1 NX EX ${seconds}`),
  };
  const clinic = work(new Clinic(), { library });
  for (const client of [clinic.billing, clinic.mailer]) library.acquire(client, 'sync:42', '');
  if (isClosed) clinic.billing.client.close();
  expect(stuckIn(clinic.wait(90_000))).toHaveLength(count);
});

test.each([
  [hourMs, 0],
  [1_000, 1],
])('a lease of an hour with a minimum hold of %i ms makes %i stuck locks', (holdMs, count) => {
  const acquire: Library['acquire'] = (client, key, owner) =>
    client.say(`KLOCK ${key} ${ownerWithMinimumHold(owner, holdMs)} ${hourMs}`);
  expect(stuckIn(die(work(new Clinic()), { ...plain, acquire }).wait(70_000))).toHaveLength(count);
});

test('extending a lease near the end of its minimum hold is no close call', () => {
  const clinic = new Clinic();
  const owner = ownerWithMinimumHold(RANDOM_A, 60_000);
  clinic.cron.say(`KLOCK k ${owner} 60000`);
  clinic.wait(58_000).cron.say(`KEXTEND k ${owner} 3000`);
  expect(clinic.summary()).toEqual([]);
});

test('some earlier crashes hide no stuck lock', () => {
  const library: Library = {
    ...plain,
    acquire: (client, key) => client.say(`SET ${key} 1 NX EX 100`),
  };
  const clinic = work(new Clinic(), { library, count: 20 });
  for (const id of [1, 2, 3]) library.acquire(clinic.cron, `sync:${id}`, '');
  expect(stuckIn(die(clinic.wait(102_000), library).wait(70_000))).toHaveLength(1);
});

test('a short lease is stuck after an outage, and after its closing has been forgotten', () => {
  const library: Library = {
    ...plain,
    acquire: (client, key) => client.say(`SET ${key} 1 NX EX 100`),
  };
  const clinic = work(new Clinic({ nodeCount: 3 }), { library });
  for (let id = 0; id < 40; id += 1) library.acquire(clinic.cron, `sync:${id}`, '');
  die(work(clinic.wait(102_000), { library, count: 100, heldMs: 0 }), library);
  clinic.cluster.kill(3);
  expect(stuckIn(clinic.wait(70_000), clinic.open('', 'h', 1))).toHaveLength(1);
});

test('a holder that died before its EXPIRE is stuck', () => {
  const clinic = work(new Clinic(), { library: libraries['SETNX and EXPIRE'] });
  clinic.billing.say('SETNX sync:42 1');
  for (let count = 0; count < 14; count += 1) clinic.wait(5_000).mailer.say('SETNX sync:42 1');
  expect(stuckIn(clinic)).toHaveLength(1);
});

test('thousands of stuck locks are one group, and leave room for another pattern', () => {
  const count = limits.stuckLockCountMax / 2 + 100;
  const clinic = new Clinic();
  const { billing, mailer } = clinic;
  for (const [{ client }, line] of [
    [billing, 'SET job:# a NX EX 3600'],
    [billing, 'DEL job:#'],
    [billing, 'SET job:# a NX EX 3600'],
    [mailer, 'SET job:# b NX EX 3600'],
  ] as const) {
    for (let id = 0; id < count; id += 1) client.say(line.replace('#', `${id}`));
    clinic.wait(100);
  }
  expect(stuckIn(die(work(clinic)).wait(90_000))).toMatchObject([
    { pattern: 'job:*', count: limits.stuckLockCountMax / 2 },
    { pattern: 'sync:*', count: 1 },
  ]);
});

test('KFORCE frees no reader by its shared token', () => {
  const { billing, cron } = new Clinic();
  const token = billing.say('KLOCK k a 1000 SHARED');
  expect(cron.say(`KFORCE k TOKEN ${token}`)).toMatch('name the owner');
  expect(cron.say('KFORCE k TOKEN x')).toMatch('not an integer');
});

describe('a lease that is being extended', () => {
  const redisson = `if redis.call('exists',KEYS[1])==1 then return redis.call('pttl',KEYS[1]) end
    redis.call('hincrby',KEYS[1],ARGV[1],1) redis.call('pexpire',KEYS[1],30000)`;
  type Step = (client: Patient, owner: string) => unknown;
  const say =
    (line: string): Step =>
    (client, owner) =>
      client.client.say(line.replace('#', owner));
  const ours = {
    acquire: say('KLOCK job:1 # 30000'),
    extend: say('KEXTEND job:1 # 30000'),
    release: say('KUNLOCK job:1 #'),
    want: say('KLOCK job:1 # 30000 WAIT 5000'),
  };
  const take: Step = (client, owner) => client.eval(redisson, `job:1 ${owner}`);
  const styles = {
    WAIT: ours,
    QUEUE: { ...ours, want: say('KLOCK job:1 # 30000 QUEUE 0') },
    SHARED: { ...ours, acquire: say('KLOCK job:1 # 30000 SHARED') },
    SESSION: { ...ours, acquire: say('KLOCK job:1 # 30000 SESSION'), extend: say('PING') },
    "Redisson's hash": {
      acquire: take,
      extend: say('PEXPIRE job:1 30000'),
      release: say('DEL job:1'),
      want: take,
    },
  };

  /** Returns the number of findings after each ten seconds of a job. */
  function runJob(clinic: Clinic, stepCount: number, style = ours, owner = RANDOM_A) {
    style.acquire(clinic.billing, owner);
    return Array.from({ length: stepCount }, () => {
      style.want(clinic.wait(100).mailer, RANDOM_B);
      style.extend(clinic.wait(9_900).billing, owner);
      return stuckIn(clinic.wait(100)).length;
    }).join('');
  }

  function afterJobs(stepCounts: readonly number[], style = ours, nodeCount = 1): Clinic {
    const clinic = new Clinic({ nodeCount });
    for (const stepCount of stepCounts) {
      runJob(clinic, stepCount, { ...style, want: () => undefined });
      style.release(clinic.wait(50).billing, RANDOM_A);
    }
    return clinic.wait(100);
  }

  const quick = Array(10).fill(0);

  test.each(Object.entries(styles))('is one finding from a minute to its end: %s', (_, style) => {
    const clinic = afterJobs(quick, style);
    expect(runJob(clinic, 30, style)).toBe('0'.repeat(6) + '1'.repeat(24));
    expect(clinic.messages).toEqual([expect.stringContaining('extended, so the job may hang')]);
    expect(clinic.cluster.nodes.flatMap(({ log }) => log.doctorEvents)).toHaveLength(1);
    style.release(clinic.billing, RANDOM_A);
    expect(stuckIn(clinic.wait(100))).toEqual([]);
  });

  test('stays a finding in a failover', () => {
    const clinic = afterJobs(quick, ours, 3);
    expect(runJob(clinic, 8)).toMatch(/1$/);
    clinic.cluster.lead(2);
    expect(runJob(clinic, 3)).toBe('111');
  });

  test('is no finding for a leader, or while nobody else wants the lock', () => {
    const leader = `host:1:election-candidate:${RANDOM_A}`;
    expect(runJob(afterJobs(quick), 20, ours, leader)).not.toContain('1');
    expect(runJob(afterJobs(quick), 20, { ...ours, want: () => 0 })).not.toContain('1');
  });

  test('is a finding only far beyond the time of a job that is sometimes long', () => {
    expect(runJob(afterJobs([...quick, 9, ...quick]), 40)).toMatch(/^0{36}1+$/);
  });
});

describe('no lock is stuck in', () => {
  /** Each program makes one step in ten seconds. */
  const programs: Record<string, (clinic: Clinic, step: number) => void> = {
    'a throttle'({ billing, mailer }) {
      for (const client of [billing, mailer]) client.say('SET alert:1 1 NX EX 200');
    },
    'a login throttle that most users reset'({ billing, mailer }, step) {
      for (const key of [`login:${step}`, 'login:1000']) {
        billing.say(`SET ${key}:timer 1700000000 NX EX 900`);
        billing.say(`SET ${key} 0 NX EX 900`);
        billing.say(`INCR ${key}`);
      }
      mailer.say(`DEL login:${step} login:${step}:timer`);
    },
    'idempotency keys, of which some are given back'({ billing, mailer }, step) {
      for (const client of [billing, mailer]) client.say(`SET event:${step} 1 NX EX 86400`);
      if (step % 3 === 0) billing.say(`DEL event:${step}`);
    },
    'idempotency keys that become results'({ billing, mailer }, step) {
      billing.say(`SET event:${step} started NX EX 30`);
      billing.say(step % 4 > 0 ? `DEL event:${step}` : `SET event:${step} done XX EX 86400`);
      if (step % 4 === 0) mailer.say(`SET event:${step} started NX EX 30`);
    },
    'an election after some short terms'({ billing, mailer }, step) {
      if (billing.say('SET leader a NX EX 120') === null) billing.say('EXPIRE leader 120');
      mailer.say('SET leader b NX EX 120');
      if (step < 5) billing.say('DEL leader');
    },
    'a long job that extends its lock ever less often'({ billing, mailer }, step) {
      if (step <= 5) plain.acquire(billing, 'job:1', 'a');
      plain.acquire(mailer, 'job:1', 'b');
      if (step < 5) billing.say('DEL job:1');
      if ([10, 19, 33].includes(step)) billing.say('EXPIRE job:1 3600');
    },
    'jobs that always take long'({ billing, mailer }, step) {
      if (step % 8 === 0) billing.say('DEL job:1');
      for (const client of [billing, mailer]) plain.acquire(client, 'job:1', 'a');
    },
    'a slow task among quick ones'({ billing, mailer, cron }, step) {
      if (step % 14 === 4) cron.exec('DEL task-2', 'SET task-2 a NX EX 3600', 'DEL task-2');
      for (const client of [cron, mailer]) plain.acquire(client, 'task-2', 'a');
      for (let count = 0; count < 10; count += 1)
        billing.exec('SET task-1 a NX EX 3600', 'DEL task-1');
    },
    'a throttle whose pattern has the same ID as that of a lock'({ billing, mailer }) {
      billing.exec('SET Funique:9 a NX EX 3600', 'DEL Funique:9');
      mailer.say('SET Fthrottle:1 1 NX EX 3600');
    },
    'a semaphore with several holders'({ billing, mailer, cron }, step) {
      const take = `if redis.call('exists',KEYS[1])==1 and redis.call('zcard',KEYS[1])>1 then
        return 0 end redis.call('zadd',KEYS[1],1,ARGV[1]) redis.call('expire',KEYS[1],3600)`;
      billing.eval(take, `permits ${RANDOM_A}`);
      mailer.eval(take, `permits ${RANDOM_B}`);
      cron.eval(take, 'permits third');
      if (step < 5) billing.say('DEL permits');
    },
    'a cache that its filler invalidates'({ billing, cron }, step) {
      billing.say(`SET user:${step} {"a":1} NX EX 3600`);
      if (step !== 5) billing.say(`DEL user:${step}`);
      cron.say('GET user:5');
    },
    'a cache that writers invalidate'({ billing, mailer, cron }, step) {
      billing.say(`SET price:${step} 5 NX EX 3600`);
      if (step !== 5) mailer.say(`DEL price:${step}`);
      cron.say('GET price:5');
    },
    'a scheduler whose locks and marks have one pattern'({ billing, mailer }, step) {
      billing.say('SET schedule-1 1 NX EX 86400');
      billing.say('DEL schedule-1');
      if (step % 12 !== 5) return;
      for (const client of [billing, mailer]) client.say(`SET schedule-2${step} 1 NX EX 3600`);
    },
  };

  test.each(Object.entries(programs))('%s', (_, program) => {
    const clinic = new Clinic();
    for (let step = 0; step < 40; step += 1) {
      program(clinic, step);
      expect(stuckIn(clinic.wait(10_000))).toEqual([]);
    }
  });
});
