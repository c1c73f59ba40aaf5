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

async function hold(databases: number[], value = owner, command = ['SET', 'k']) {
  const [name = '', ...args] = command;
  for (const db of databases)
    await redis
      .pipeline()
      .select(db)
      .call(name, ...args, value)
      .exec();
}

async function held() {
  return [...(await redis.info('keyspace')).matchAll(/^db(\d+)/gm)].map(([, db]) => Number(db));
}

test.each([
  [
    [1, 2, 3],
    ['SET', 'k'],
  ],
  [
    [0, 1, 2],
    ['SET', 'k'],
  ],
  [
    [2, 3],
    ['ZADD', 'k', '1'],
  ],
  [Array.from({ length: 14 }, (_, at) => at + 1), ['SET', 'k']],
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

test("force takes the list's owner or token", async () => {
  await hold([1, 2, 3]);
  expect([(await run('force', 'k', '--owner', rival)).code, await held()]).toEqual([1, [1, 2, 3]]);
  expect([(await run('force', 'k', '--owner', owner)).code, await held()]).toEqual([0, []]);
  await hold([1, 2, 3]);
  const reply = (await redis.call('KGET', 'k', 'OWNER', owner, 'DATABASES', 1, 2, 3)) as unknown[];
  expect([(await run('force', 'k', '--token', `${reply[3]}`)).code, await held()]).toEqual([0, []]);
});

test.each([[['1', '1', '1']], [[owner, rival, `${owner}0`]]])(
  'the owners %j may be unrelated, so only their tokens release them',
  async (owners) => {
    for (const [at, each] of owners.entries()) await hold([at + 1], each);
    expect((await run('get', 'k')).stdout).toMatch(/^held in databases 1, 2, 3/);
    const { stdout } = await run('force', 'k');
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
