import { describe, expect, onTestFinished, test } from 'vitest';
import { measureInRotation } from '../../test/bench/in-turns.ts';
import { durableRedis, keyCount } from '../../test/bench/target.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { type ServerOptions, startServer } from '../../test/harness/server-process.ts';
import { median } from '../../test/harness/statistics.ts';
import { Driver, type Loop } from './driver.ts';
import type { Form } from './form.ts';
import { prepareForms } from './forms.ts';

/*
 * The benchmark of each package against its library's usual lock on a Redis that syncs. It prints
 * a Markdown table, and doesn't judge it. `npm run bench -- --client` measures TypeScript.
 */

const forms = (await prepareForms()).filter(({ form }) => form !== 'typescript');
/** Long enough for the JVM and .NET to compile the package. */
const warmUpMs = 5_000;

const freeLocks = { names: Array.from({ length: 20 }, (_, at) => `free:${at}`), ms: 1_000 };
const busyLock = { names: Array.from({ length: 8 }, () => 'busy'), ms: 3_000, jobMs: 10 };

interface Side {
  readonly driver: Driver;
  readonly library: boolean;
}

describe.skipIf(forms.length === 0 || lacks('redis'))('the benchmark', () => {
  test('measures free locks and a busy lock', { timeout: 900_000 }, async () => {
    const [node, redis] = [await start({}), await start({ kind: 'redis', args: durableRedis })];
    const sideTitles = ["the library's lock", 'ratio'];
    const header = ['package', 'free locks a second', ...sideTitles];
    header.push('p99 wait for a busy lock, ms', ...sideTitles);
    const rows = [header, header.map((_, column) => (column === 0 ? '---' : '---:'))];
    for (const form of forms) {
      const sides = [await open(form, node, false), await open(form, redis, true)];
      for (const side of sides) {
        expect(await rateOf(side, { ...freeLocks, ms: warmUpMs })).toBeGreaterThan(0);
      }
      const rates = await compare(sides, 5, (side) => rateOf(side, freeLocks));
      const waits = await compare(sides, 3, async ({ driver, library }) => {
        return (await driver.loop({ ...busyLock, library })).p99WaitMs;
      });
      rows.push([form.title, ...rates, ...waits]);
      await Promise.all(sides.map(({ driver }) => driver.stop()));
    }
    process.stdout.write(`\n${rows.map((cells) => `| ${cells.join(' | ')} |\n`).join('')}\n`);
    expect(await keyCount({ port: node })).toBe(0);
  });
});

/** Returns the median figure of each side, and the median and range of the rounds' ratios. */
async function compare(
  sides: readonly Side[],
  roundCount: number,
  measure: (side: Side) => Promise<number>,
) {
  const [ours = [], theirs = []] = await measureInRotation(sides, roundCount, measure);
  const ratios = ours.map((figure, round) => figure / (theirs[round] ?? 0));
  const range = [Math.min(...ratios), Math.max(...ratios)].map((each) => each.toFixed(2));
  const figures = [ours, theirs].map((each) => Math.round(median(each)).toLocaleString('en'));
  return [...figures, `${median(ratios).toFixed(2)} (${range.join(' to ')})`];
}

async function rateOf({ driver, library }: Side, loop: Loop): Promise<number> {
  const sinceMs = performance.now();
  const { pairs } = await driver.loop({ ...loop, library });
  return (pairs * 1_000) / (performance.now() - sinceMs);
}

async function start(options: ServerOptions): Promise<number> {
  const server = await startServer(options);
  onTestFinished(async () => void (await server.stop()));
  return server.port;
}

async function open(form: Form, port: number, library: boolean): Promise<Side> {
  const driver = await Driver.start(form, { mode: 'address', ports: [port], name: 'bench' });
  onTestFinished(() => driver.stop());
  return { driver, library };
}
