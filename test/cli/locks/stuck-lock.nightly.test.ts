import { Redis } from 'ioredis';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';
import { runMain } from '../../harness/run-main.ts';

let group: NodeGroup;
const clients: Redis[] = [];

function connect(id: number, connectionName: string, db = 0): Redis {
  const options = { port: group.portOf(id), host: '127.0.0.1', connectionName, db };
  const redis = new Redis({ ...options, retryStrategy: () => null }).on('error', () => {});
  clients.push(redis);
  return redis;
}

const take = (redis: Redis, key: string) => redis.set(key, 'owner', 'PX', 3_600_000, 'NX');

const run = (...args: readonly string[]) =>
  runMain(args, { env: { FENCEPOST_NODES: `127.0.0.1:${group.portOf(1)}` } });

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 2 });
  // An operator's choice keeps leadership from moving, which would start the counts again.
  expect(await group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', '1')).toBe('OK');
  const [dead, slow, rival] = [
    connect(2, 'worker-7'),
    connect(3, 'export-1'),
    connect(1, 'worker-8'),
  ];
  await take(slow, 'export');
  await take(dead, 'sync');
  await take(connect(2, 'mailer', 1), 'mail:77');
  dead.disconnect();
  await Promise.all(Array.from({ length: 5_000 }, (_, at) => take(rival, `a:${at}`)));
  await slow.pexpire('export', 3_600_000);
});

// On a busy machine, an election may still start them again.
beforeEach(async () => {
  const rival = connect(1, 'worker-8');
  for (const key of ['sync', 'sync', 'sync', 'export']) await take(rival, key);
});

afterAll(async () => {
  for (const client of clients) client.disconnect();
  await group?.stop();
});

test('get names the holder first, and tells a dead one from one on another node', async () => {
  await expect.poll(async () => (await run('get', 'sync')).stdout).toMatch(/connection closed/);
  const { stdout, stderr } = await run('get', 'sync');
  expect([stdout.split('\n')[0], stderr]).toEqual([
    expect.stringMatching(/^holder +worker-7 /),
    '',
  ]);
  expect(stdout).toMatch(/never extended.*refused \d+ times.*worker-8 on /s);
  expect((await run('get', 'export')).stdout).toMatch(/connection is open.*last extended/s);
});

async function sorted(...args: readonly string[]) {
  const { stdout, stderr } = await run('locks', '--json', '--sort', ...args);
  const locks = stdout
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line));
  return { names: locks.map(({ db, resource }) => `${db} ${resource}`), stderr };
}

test('locks --sort covers all pages, partitions and databases', async () => {
  const { names, stderr } = await sorted('age', '--count', '4');
  expect(names.slice(0, 3).sort()).toEqual(['0 export', '0 sync', '1 mail:77']);
  expect([names[3], stderr]).toEqual([
    expect.stringMatching(/^0 a:/),
    expect.stringMatching(/first 4/),
  ]);
  expect(await sorted('refusals')).toEqual({ names: ['0 sync', '0 export'], stderr: '' });
  expect((await sorted('blocked')).names.sort()).toEqual(['0 export', '0 sync']);
});

test('locks --sort shows the oldest locks if none blocks a client, and says so', async () => {
  expect(await sorted('blocked', '--db', '1')).toEqual({
    names: ['1 mail:77'],
    stderr: expect.stringMatching(/in database 1 is known to block.*database 0 has 5002 keys/s),
  });
});

test.each(['-info', '-select'])('with %s, locks --sort says where it looked', async (rule) => {
  const rules = ['reset', 'on', '>secret', '~*', '+@all', rule];
  expect(await group.ask(1, 'ACL', 'SETUSER', 'ops', ...rules)).toBe('OK');
  const url = `redis://ops:secret@127.0.0.1:${group.portOf(1)}`;
  expect(await sorted('refusals', '--url', url)).toEqual({
    names: ['0 sync', '0 export'],
    stderr: expect.stringContaining('looked only in database 0'),
  });
});

test('a suggested command goes to the same server, without the password of a URL', async () => {
  const address = `127.0.0.1:${group.portOf(1)}`;
  expect((await run('get', 'sync', '--node', address)).stdout).toContain(` --node ${address}\n`);
  const { stderr } = await run('get', 'sync', '--url', `redis://default:secret@${address}/1`);
  expect(stderr).toContain(`fencepost get 'sync' --db 0 --url redis://${address}\n`);
});

test.each([
  [['get', 'mail:77'], 'free\n', "try: fencepost get 'mail:77' --db 1"],
  [['force', 'mail:77'], "'mail:77' was free\n", "try: fencepost get 'mail:77' --db 1"],
  [['force', 'sy*'], "'sy*' was free\n", "try: fencepost force --match 'sy*' --db 0"],
  [['get', 'sy*'], 'free\n', "try: fencepost locks 'sy*' --db 0"],
  [['locks', 'mail:*', '--json'], '', "try: fencepost locks 'mail:*' --db 1"],
  [['get', 'sync', '--db', '1'], 'free\n', "try: fencepost get 'sync' --db 0"],
  [['waiters', 'sync', '--json'], '', 'the queue is empty, but clients poll'],
])('%j keeps its output, and says where else to look', async (args, stdout, hint) => {
  expect(await run(...args)).toEqual({ code: 0, stdout, stderr: expect.stringContaining(hint) });
});

test('a semaphore whose first client has left is not shown as having a closed holder', async () => {
  const first = connect(2, 'first');
  await first.zadd('permits', 1, 'one');
  await connect(3, 'second').zadd('permits', 2, 'two');
  await first.zrem('permits', 'one');
  first.disconnect();
  const holder = async () => JSON.parse((await run('get', 'permits', '--json')).stdout).holders[0];
  const connectionText = expect.stringMatching(/^This client created the key.*closed.*frees all/);
  await expect.poll(holder).toMatchObject({ connection: 'unknown', connectionText });
});

test('a lock that is free everywhere gets no hint', async () => {
  expect(await run('get', 'nowhere')).toEqual({ code: 0, stdout: 'free\n', stderr: '' });
});

test("a holder is never called closed while its node doesn't answer", async () => {
  await group.inject('frozen', 3);
  await expect
    .poll(async () => (await run('get', 'export')).stdout)
    .toContain('It is unknown whether it is connected to node 3');
  await group.heal();
  await expect
    .poll(async () => (await run('get', 'export')).stdout)
    .toContain('connection is open');
});

test('get says that a holder may have reconnected, and its command frees the lock', async () => {
  await connect(1, 'worker-7').ping();
  const { stdout } = await run('get', 'sync');
  expect(stdout).toContain('a client of that name is connected from its host');
  const [, token = ''] = /fencepost force 'sync' --token (\d+)/.exec(stdout) ?? [];
  expect((await run('force', 'sync', '--token', token)).stdout).toBe("released 'sync'\n");
});

test('get shows the hold count of a reentrant lock', async () => {
  const enter =
    "redis.call('hincrby', KEYS[1], 'thread', 1) redis.call('pexpire', KEYS[1], 600000)";
  for (const id of [1, 2]) await group.ask(id, 'EVAL', enter, '1', 'nested');
  expect((await run('get', 'nested')).stdout).toMatch(/^holds +The hold count is 2,/m);
  expect(JSON.parse((await run('get', 'nested', '--json')).stdout).holdCount).toBe(2);
  await group.ask(1, 'DEL', 'nested');
});
