import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

let server: ServerProcess;
let client: Connection;

beforeAll(async () => {
  server = await startServer({ args: ['--max-ttl', '60'] });
  client = await Connection.open(server.port);
});

afterAll(async () => {
  client?.close();
  await server?.stop();
});

test('KFORCE is logged with the client that sent it', async () => {
  await client.send('CLIENT', 'SETNAME', 'operator');
  await client.send('KLOCK', 'a', 'me', '60000');
  expect(await client.send('KFORCE', 'a', 'stuck')).toBe(1);
  const line = await eventually('the command is logged', 10_000, async () =>
    server.output.split('\n').find((each) => each.includes('KFORCE')),
  );
  expect(line).toMatch(
    /command="KFORCE a stuck" client="127.0.0.1:[0-9]+" user="default" name="operator"/,
  );
});

test('KHISTORY reports Unix times', async () => {
  const startMs = Date.now();
  await client.send('KLOCK', 'b', 'me', '60000');
  const [event] = (await client.send('KHISTORY', 'b')) as unknown[][];
  const timeMs = Number(event?.[event.indexOf('time-ms') + 1]);
  expect(timeMs).toBeGreaterThan(startMs - 1_000);
  expect(timeMs).toBeLessThan(Date.now() + 1_000);
});

test('--max-ttl limits all leases, and CONFIG SET changes it', async () => {
  await client.send('SET', 'c', 'me');
  const ttlMs = Number(await client.send('PTTL', 'c'));
  expect(ttlMs).toBeGreaterThan(0);
  expect(ttlMs).toBeLessThanOrEqual(60_000);
  const tooLong = { message: "ERR the time to live is longer than 'max-ttl' (60 s)" };
  expect(await client.send('KLOCK', 'd', 'me', '60001')).toMatchObject(tooLong);
  expect(await client.send('PEXPIRE', 'c', '60001')).toMatchObject(tooLong);
  expect(await client.send('CONFIG', 'SET', 'max-ttl', '0')).toBe('OK');
  await client.send('SET', 'c', 'me');
  expect(await client.send('PTTL', 'c')).toBe(-1);
});
