import { once } from 'node:events';
import { connect } from 'node:net';
import { describe, expect, onTestFinished, test } from 'vitest';
import { measureInRotation } from '../../test/bench/in-turns.ts';
import { durableRedis, keyCount } from '../../test/bench/target.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { type ServerOptions, startServer } from '../../test/harness/server-process.ts';
import { median } from '../../test/harness/statistics.ts';
import { table } from '../../test/harness/text-table.ts';
import { Driver } from './driver.ts';
import { type Form, prepareForms } from './forms.ts';

/* The benchmark of the files in `examples`. It prints the rates, and doesn't judge them. */

const forms = prepareForms().filter(({ form }) => form !== 'redis-py');
const roundCount = 5;
const roundMs = 700;
/** Long enough for the JVM to compile the file. */
const warmUpMs = 2_000;

/** The names of the locks of each process, one for each caller. */
const busyLock = Array.from({ length: 4 }, () => ['busy']);
const freeLocks = [Array.from({ length: 20 }, (_, at) => `free:${at}`)];

type Load = readonly (readonly string[])[];
/** Returns how often the callers have held their locks in this time. */
type Contender = (ms: number) => Promise<number>;

describe.skipIf(forms.length === 0 || lacks('redis'))('the benchmark', () => {
  test('measures both rates of each file', { timeout: 600_000 }, async () => {
    const [node, redis] = [await start({}), await start({ kind: 'redis', args: durableRedis })];
    const rows = [['file', 'load', 'compared with', 'the file', 'the other', 'ratio']];
    for (const form of forms) {
      const handovers = [await inDrivers(form, node, busyLock), onSockets(node, busyLock)];
      rows.push([form.title, 'handovers', 'bare sockets', ...(await compare(handovers))]);
      const isPython = form.form === 'threads' || form.form === 'asyncio';
      const other = isPython
        ? await inDrivers(form, redis, freeLocks, `plain-${form.form}`)
        : onSockets(node, freeLocks);
      const figures = await compare([await inDrivers(form, node, freeLocks), other]);
      const name = isPython ? "redis-py's Lock on Redis" : 'bare sockets';
      rows.push([form.title, 'free locks', name, ...figures]);
    }
    process.stdout.write(`\n${table(rows)}\n`);
    expect(await keyCount({ port: node })).toBe(0);
  });
});

/** Returns the median rates of two contenders, and the median and range of the rounds' ratios. */
async function compare(contenders: readonly Contender[]): Promise<readonly string[]> {
  for (const contender of contenders) expect(await contender(warmUpMs)).toBeGreaterThan(0);
  const [ours = [], theirs = []] = await measureInRotation(contenders, roundCount, async (run) => {
    const sinceMs = performance.now();
    return ((await run(roundMs)) * 1_000) / (performance.now() - sinceMs);
  });
  const ratios = ours.map((rate, round) => rate / (theirs[round] ?? 0));
  const range = [Math.min(...ratios), Math.max(...ratios)].map((each) => each.toFixed(2));
  const rates = [ours, theirs].map((each) => `${Math.round(median(each)).toLocaleString('en')}/s`);
  return [...rates, `${median(ratios).toFixed(2)} (${range.join(' to ')})`];
}

async function start(options: ServerOptions): Promise<number> {
  const server = await startServer(options);
  onTestFinished(async () => void (await server.stop()));
  return server.port;
}

/** @param variant replaces the name of the form that the driver runs */
async function inDrivers(form: Form, port: number, load: Load, variant?: string) {
  const settings = { mode: 'address', ports: [port], name: 'bench' } as const;
  const runs = await Promise.all(
    load.map(async (names) => {
      const driver = await Driver.start(form, { ...settings, ...(variant && { form: variant }) });
      onTestFinished(() => driver.stop());
      return (ms: number) => driver.loop(names, ms);
    }),
  );
  return (ms: number) => sum(runs.map((run) => run(ms)));
}

/** Each caller has its own connection and one command in flight, so each read is one reply. */
function onSockets(port: number, load: Load): Contender {
  const loop = async (name: string, caller: number, endMs: number): Promise<number> => {
    const socket = connect({ port, host: '127.0.0.1', noDelay: true });
    const call = async (...words: readonly string[]): Promise<void> => {
      socket.write(`*${words.length}\r\n${words.map((w) => `$${w.length}\r\n${w}\r\n`).join('')}`);
      const [reply] = await once(socket, 'data');
      if (!/^:[1-9]/.test(String(reply))) throw new Error(`${words[0]} replied ${reply}`);
    };
    let pairs = 0;
    for (; performance.now() < endMs; pairs += 1) {
      await call('KLOCK', name, `${caller}:${pairs}`, '30000', 'WAIT', '30000');
      await call('KUNLOCK', name, `${caller}:${pairs}`);
    }
    socket.destroy();
    return pairs;
  };
  return (ms) => sum(load.flat().map((name, at) => loop(name, at, performance.now() + ms)));
}

async function sum(counts: readonly Promise<number>[]): Promise<number> {
  return (await Promise.all(counts)).reduce((total, count) => total + count, 0);
}
