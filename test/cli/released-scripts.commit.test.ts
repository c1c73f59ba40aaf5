import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { runMain } from '../harness/run-main.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/*
 * Scripts that were written for a release, and that rely on more than the names of its flags. The
 * one with a link to `cluster.env` is in `setup/shared-folder.commit.test.ts`.
 */

let server: ServerProcess;
let client: Connection;

beforeAll(async () => {
  server = await startServer();
  client = await Connection.open(server.port);
});

afterAll(async () => {
  client.close();
  await server.stop();
});

const fencepost = (line: string) =>
  runMain(line.split(' '), { env: { FENCEPOST_PORT: `${server.port}` } });

async function sendIn(databases: readonly number[], ...args: string[]): Promise<unknown[]> {
  const replies = databases.map((db) => {
    void client.send('SELECT', `${db}`);
    return client.send(...args);
  });
  await client.send('SELECT', '0');
  return await Promise.all(replies);
}

test.for([[[]], [[4, 5]]])(
  '0.7.0: the token of get frees its list, and spares one in the databases %j',
  async ([others = []]) => {
    const name = `list-${others.length}`;
    await sendIn([1, 2, 3], 'SET', name, '9f2c4e0a7b1d5c3e8a60', 'NX', 'PX', '600000');
    await sendIn(others, 'SET', name, '51b7d9e3c0a84f26e7d1', 'NX', 'PX', '600000');
    const { fencingToken } = JSON.parse((await fencepost(`get ${name} --json`)).stdout);
    const { code, stdout } = await fencepost(`force ${name} --token ${fencingToken} --json`);
    expect([code, JSON.parse(stdout).isReleased]).toEqual([0, true]);
    const held = await sendIn([1, 2, 3, ...others], 'EXISTS', name);
    expect(held).toEqual([0, 0, 0, ...others.map(() => 1)]);
  },
);

test("0.7.0: a hold lasts although the server's clock has jumped past its end", async () => {
  const job = () => fencepost('run --quiet --hold-at-least 4m invoices -- true');
  expect((await job()).code).toBe(0);
  const record = `invoices:job:${await client.send('GET', 'invoices')}`;
  await client.send('LSET', record, '-2', `${Date.now() - 60_000}`);
  expect(await job()).toMatchObject({ code: 75, stderr: '' });
  // Negative control: both clocks have passed the end.
  await client.send('LSET', record, '-3', `${Date.now() - 60_000}`);
  expect((await job()).code).toBe(0);
});
