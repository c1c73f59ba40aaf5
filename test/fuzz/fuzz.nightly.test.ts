import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';
import { fuzz } from './fuzz.ts';
import { targets } from './targets.ts';

const folder = mkdtempSync(join(tmpdir(), 'fencepost-fuzz-'));
afterAll(() => rmSync(folder, { recursive: true }));

test.each(Object.entries(targets))('%s survives changed inputs', async (_name, create) => {
  const seed = seedOf();
  const result = await fuzz(await create(new Prng(seed), folder), seed, (count) => count === 1_000);
  expect([...result.failures]).toEqual([]);
  expect(result.acceptedCount).toBeGreaterThan(0);
  expect(result.acceptedCount).toBeLessThan(1_000);
});

test('a parser that crashes is reported', async () => {
  const target = { samples: ['{"a":1}'], run: (input: string) => JSON.parse(input) !== null };
  expect((await fuzz(target, 1, (count) => count === 50)).failures.size).toBeGreaterThan(0);
});
