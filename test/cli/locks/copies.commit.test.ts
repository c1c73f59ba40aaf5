import { Redis } from 'ioredis';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { runMain } from '../../harness/run-main.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

const owner = '9f2c4e0a7b1d5c3e8a60';
const rival = '51b7d9e3c0a84f26e7d1';

let server: ServerProcess;
let redis: Redis;

beforeAll(async () => {
  server = await startServer();
  redis = new Redis(server.port, '127.0.0.1');
});

afterAll(async () => {
  redis.disconnect();
  await server.stop();
});

beforeEach(() => redis.flushall());

const run = (...args: string[]) =>
  runMain(args, { env: { FENCEPOST_NODES: `127.0.0.1:${server.port}` } });

/** Runs the `force` command that a text contains. */
function paste(text: string) {
  const [, words = ''] = /fencepost (force .*)/.exec(text) ?? [];
  return run(...words.replaceAll("'", '').split(' '));
}

async function hold(databases: number[], value: string | Buffer = owner, command = ['SETNX', 'k']) {
  const [name = '', ...args] = command;
  for (const db of databases)
    await redis
      .pipeline()
      .select(db)
      .call(name, ...args, value)
      .pexpire('k', 600_000)
      .exec();
}

async function held() {
  return [...(await redis.info('keyspace')).matchAll(/^db(\d+)/gm)].map(([, db]) => Number(db));
}

test.each([
  [
    [1, 2],
    ['SADD', 'k'],
  ],
  [
    [1, 2, 3],
    ['SETNX', 'k'],
  ],
  [
    [0, 1, 2],
    ['SETNX', 'k'],
  ],
  [
    [2, 3],
    ['ZADD', 'k', '1'],
  ],
  [Array.from({ length: 14 }, (_, at) => at + 1), ['SETNX', 'k']],
])('get shows a list in %j, and one force frees only its copies', async (databases, command) => {
  await hold(databases, owner, command);
  await hold([15], rival);
  const { stdout } = await run('get', 'k', '--json');
  expect(JSON.parse(stdout)).toMatchObject({ isAcquired: true, databases });
  const released = `released 'k' in databases ${databases.join(', ')}\n`;
  expect(await run('force', 'k')).toEqual({ code: 0, stdout: released, stderr: '' });
  expect(await held()).toEqual([15]);
});

test.each([[[]], [['--db', '2']]])('the command of get %j spares a later lease', async (flags) => {
  await hold([1, 2, 3]);
  const { stdout } = await run('get', 'k', ...flags);
  expect([(await paste(stdout)).code, await held()]).toEqual([0, []]);
  await hold([1, 2, 3]);
  expect([(await paste(stdout)).code, await held()]).toEqual([1, [1, 2, 3]]);
});

test('--owner frees a list, and the token of a later copy only that copy', async () => {
  await hold([1, 2, 3]);
  expect([(await run('force', 'k', '--owner', rival)).code, await held()]).toEqual([1, [1, 2, 3]]);
  expect([(await run('force', 'k', '--owner', owner)).code, await held()]).toEqual([0, []]);
  await hold([1, 2, 3]);
  const reply = (await redis.call('KGET', 'k', 'OWNER', owner, 'DATABASES', 1, 2, 3)) as unknown[];
  const { code, stderr } = await run('force', 'k', '--token', `${reply[3]}`);
  expect([code, await held()]).toEqual([0, [1, 3]]);
  expect([(await paste(stderr)).code, await held()]).toEqual([0, []]);
});

test("as in 0.6.0, the token of database 0 spares the owner's other leases", async () => {
  await hold([1, 2, 0]);
  const [, , , token] = (await redis.call('KGET', 'k')) as unknown[];
  expect([(await run('force', 'k', '--token', `${token}`)).code, await held()]).toEqual([
    0,
    [1, 2],
  ]);
});

test.each([
  ['get', 0],
  ['force', 1],
])('%s frees neither of two lists, and prints a command for each lock', async (command, code) => {
  await hold([1, 2, 3]);
  await hold([4, 5, 6], rival);
  await hold([9], 'cron');
  expect(JSON.parse((await run('get', 'k', '--json')).stdout).locks).toHaveLength(3);
  const result = await run(command, 'k');
  expect([result.code, await held()]).toEqual([code, [1, 2, 3, 4, 5, 6, 9]]);
  const left = [];
  for (const line of result.stdout.match(/fencepost force .*/g) ?? []) {
    await paste(line);
    await paste(line);
    left.push(await held());
  }
  expect(left).toEqual([[4, 5, 6, 9], [9], []]);
});

test('get names the other locks beside that of database 0', async () => {
  await hold([0], rival);
  await hold([1, 2, 3]);
  await hold([9], 'cron');
  expect((await run('get', 'k')).stderr).toMatch(
    /databases 1, 2, 3; .*force.*\n.*database 9; .*--db 9/,
  );
});

test('the members of a semaphore are one lock', async () => {
  await hold([1, 2], owner, ['SADD', 'k']);
  await hold([2, 3], rival, ['SADD', 'k']);
  expect([(await run('force', 'k')).code, await held()]).toEqual([0, []]);
});

test.each([[Array<string>(3).fill('prodappserver01.example.com')], [[owner, rival, `${owner}0`]]])(
  'the owners %j may be unrelated, so only their tokens release them',
  async (owners) => {
    for (const [at, each] of owners.entries()) await hold([at + 1], each);
    expect((await run('get', 'k')).stdout).toMatch(/^held in databases 1, 2, 3/);
    expect((await run('get', 'k', '--json')).stdout).toContain('"isAcquired":true');
    const { stdout, code } = await run('force', 'k');
    expect(code).toBe(1);
    expect([stdout, await held()]).toEqual([expect.stringMatching(/^nothing was/), [1, 2, 3]]);
    expect([(await paste(stdout)).code, await held()]).toEqual([0, []]);
  },
);

test('force keeps to database 0 or to --db, and names the list that remains', async () => {
  await hold([0], rival);
  await hold([1, 2, 3]);
  expect((await run('force', 'k')).stderr).toContain('in databases 1, 2, 3');
  const { stderr } = await run('force', 'k', '--db', '1');
  expect(await held()).toEqual([2, 3]);
  expect([(await paste(stderr)).code, await held()]).toEqual([0, []]);
});

test.each([
  ['redsync', 'kQzXbTrLmWpAcVnHsYdEfg=='],
  ['rslock', Buffer.from(owner + rival, 'hex')],
])('force recognizes the owners of %s', async (_, value) => {
  await hold([1, 2, 3], value);
  expect([(await run('force', 'k')).code, await held()]).toEqual([0, []]);
});

test('two programs in other databases leave the lock free', async () => {
  await hold([1]);
  await hold([2], rival);
  expect(await run('get', 'k')).toMatchObject({ code: 0, stdout: 'free\n' });
  expect([(await run('force', 'k')).code, await held()]).toEqual([0, [1, 2]]);
});

test('force keeps a value that several databases have only stored', async () => {
  for (const db of [1, 2]) await redis.pipeline().select(db).set('k', owner, 'EX', 600).exec();
  expect([(await run('force', 'k')).code, await held()]).toEqual([1, [1, 2]]);
});

test('one owner in database 0 and in one other is no list', async () => {
  await hold([0, 1]);
  expect([(await run('force', 'k')).stdout, await held()]).toEqual(["released 'k'\n", [1]]);
});

test.each([
  ['-info', []],
  ['-select', [1, 2]],
])('a user with %s releases the copies that it can reach', async (rule, left) => {
  await redis.call('ACL', 'SETUSER', 'ops', 'reset', 'on', '>secret', '~*', '+@all', rule);
  await hold([0, 1, 2]);
  const env = { FENCEPOST_NODES: `redis://ops:secret@127.0.0.1:${server.port}` };
  const result = await runMain(['force', 'k'], { env });
  expect([result.stderr, result.code, await held()]).toEqual(['', 0, left]);
});
