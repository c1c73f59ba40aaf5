import { expect, test } from 'vitest';
import { parseOptions } from './options.ts';
import { measureReconnects } from './reconnects.ts';

test('--reconnects connects all clients to each server, with and without TLS', async () => {
  const options = parseOptions(['--reconnects', '--quick']);
  const [, ...rows] = await measureReconnects(options, () => {});
  expect(rows.map((row) => row[2])).toEqual(Array(4).fill('20 of 20'));
});
