import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { pino } from 'pino';
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { Config } from '../../src/config/config.ts';
import { type RunningServer, startServer } from '../../src/server/start.ts';
import { type MetricInfo, metrics } from '../../src/telemetry/metrics.ts';
import { Connection } from '../harness/connection.ts';
import { CarelessClients } from '../harness/locking-bugs.ts';
import { lacks } from '../harness/requirements.ts';

const folder = mkdtempSync(join(tmpdir(), 'fencepost-'));
const settings = { dir: folder, port: '0', loglevel: 'silent' };
const config = new Config(new Map(Object.entries(settings)));
let server: RunningServer;
const connections: Connection[] = [];

beforeAll(async () => {
  server = await startServer({
    config,
    log: pino({ level: 'silent' }),
    readFile: () => '',
    onShutdown: () => {},
    onFailure: () => {},
  });
  for (let count = 0; count < 2; count += 1) {
    connections.push(await Connection.open(server.addresses[0]?.port ?? 0));
  }
});

afterAll(async () => {
  for (const connection of connections) connection.close();
  await server?.stop();
  rmSync(folder, { recursive: true });
});

async function metricsText(): Promise<string> {
  const response = await fetch(`http://127.0.0.1:${config.number('http-port')}/metrics`);
  expect(response.status).toBe(200);
  return await response.text();
}

/** Returns the samples of all metrics by name and labels. */
async function scrape(): Promise<ReadonlyMap<string, number>> {
  const lines = (await metricsText()).split('\n');
  const samples = lines.filter((line) => line !== '' && !line.startsWith('#'));
  return new Map(
    samples.map((line) => [line.replace(/ \S+$/, ''), Number(line.replace(/^.* /, ''))]),
  );
}

/** Sends commands, and returns by how much the samples have increased since then. */
async function changesAfter(...lines: readonly string[]): Promise<Record<string, number>> {
  const before = await scrape();
  for (const line of lines) await connections[0]?.sendRaw(...line.split(' '));
  const changes = [...(await scrape())].map(([name, value]) => [
    name.replace(/^fencepost_lock_/, ''),
    value - (before.get(name) ?? 0),
  ]);
  return Object.fromEntries(changes.filter(([, change]) => change !== 0));
}

/** Adds a metric with special characters in its help text and its label until the test ends. */
function addOddMetric(): void {
  const text = 'a"b\\c\nd\té';
  const odd: MetricInfo = { type: 'gauge', help: text, label: 'l', read: () => [[text, Infinity]] };
  Object.assign(metrics, { odd });
  onTestFinished(() => void Reflect.deleteProperty(metrics, 'odd'));
}

test('help texts and labels are escaped as the text format requires', async () => {
  addOddMetric();
  expect((await metricsText()).split('\n').slice(-5)).toEqual([
    '',
    '# HELP odd a"b\\\\c\\nd\té',
    '# TYPE odd gauge',
    'odd{l="a\\"b\\\\c\\nd\té"} +Inf',
    '',
  ]);
});

test('a scrape contains every documented metric, and no other', async () => {
  const text = await metricsText();
  const page = readFileSync(new URL('../../docs/reference/metrics.md', import.meta.url), 'utf8');
  const [tables = ''] = page.split('<!-- end of the generated part -->');
  const documented = [...tables.matchAll(/^\| `([a-z_]+)/gm)].map(([, name]) => name);
  const exported = [...text.matchAll(/^# TYPE (\S+)/gm)].map(([, name]) => name);
  expect(exported.length).toBeGreaterThan(40);
  expect(exported).toEqual(documented);
});

describe('each lock operation is counted once', () => {
  test('grants, extensions, refusals and releases', async () => {
    const changes = await changesAfter(
      'SET a me NX PX 60000',
      'SET a you NX PX 60000',
      'KLOCK a you 60000',
      'KEXTEND a me 90000',
      'DEL a',
    );
    expect(changes).toMatchObject({
      grants_total: 1,
      extensions_total: 1,
      refusals_total: 2,
      'releases_total{reason="released"}': 1,
      hold_duration_seconds_count: 1,
    });
  });

  test('locks that are forced, replaced, flushed or expire', async () => {
    const changes = await changesAfter(
      ...['KLOCK b me 60000', 'KFORCE b test', 'KLOCK c me 60000', 'SET c you', 'FLUSHALL'],
      ...['KLOCK d me 1', 'KLOCK d you 60000 WAIT 10000', 'KUNLOCK d you'],
    );
    expect(changes).toMatchObject({
      grants_total: 5,
      'releases_total{reason="forced"}': 1,
      'releases_total{reason="replaced"}': 1,
      'releases_total{reason="flushed"}': 1,
      'releases_total{reason="expired"}': 1,
      'releases_total{reason="released"}': 1,
    });
  });

  test('the holders of a shared lock', async () => {
    const changes = await changesAfter(
      ...['KLOCK e one 60000 SHARED', 'KLOCK e two 60000 SHARED', 'KUNLOCK e one', 'KUNLOCK e two'],
    );
    expect(changes).toMatchObject({ grants_total: 2, 'releases_total{reason="released"}': 2 });
  });
});

test('shows the clients that wait, and how long they waited', async () => {
  const [holder, waiter] = connections;
  await holder?.sendRaw('KLOCK', 'f', 'me', '60000');
  const granted = waiter?.sendRaw('KLOCK', 'f', 'you', '60000', 'WAIT', '60000');
  let waiting = await scrape();
  while ((waiting.get('fencepost_lock_longest_wait_seconds') ?? 0) < 0.02) waiting = await scrape();
  expect(waiting.get('fencepost_lock_waiters')).toBe(1);
  const changes = await changesAfter('KUNLOCK f me', 'KLOCK f me 1000 WAIT 1');
  await granted;
  expect(changes).toMatchObject({
    waiters: -1,
    wait_duration_seconds_count: 1,
    wait_timeouts_total: 1,
  });
  expect(changes['wait_duration_seconds_bucket{le="0.01"}']).toBeUndefined();
  await waiter?.sendRaw('DEL', 'f');
});

test('findings and withheld changes are counted from 0, also in INFO', async () => {
  const counts = async () =>
    Object.fromEntries([...(await scrape())].filter(([name]) => /_(doctor|guard)_/.test(name)));
  expect(Object.values(await counts())).toEqual(Array(14).fill(0));
  const clients = await CarelessClients.open(server.addresses[0]?.port ?? 0);
  await clients.mailer.send('CONFIG', 'SET', 'guard-locks', 'guarded:*');
  await clients.releaseLate('mail');
  await clients.deleteLate('report', 'guarded:1');
  const info = await clients.mailer.send('INFO');
  clients.close();
  expect(await counts()).toMatchObject({
    'fencepost_doctor_findings_total{kind="late-holder"}': 2,
    'fencepost_doctor_findings_total{kind="mixed-databases"}': 0,
    'fencepost_doctor_findings_total{kind="lock-taken-away"}': 1,
    fencepost_doctor_redlock_lists_total: 0,
    fencepost_doctor_serious_findings_total: 1,
    fencepost_doctor_suspicions_total: 1,
    fencepost_guard_withheld_total: 1,
  });
  expect(info).toContain('doctor_findings:3\r\ndoctor_serious_findings:1\r\nguard_withheld:1\r\n');
  expect(info).toContain('doctor_suspicions:1\r\n');
});

test('the start time is the same in every scrape', async () => {
  const before = await scrape();
  const { process_start_time_seconds: change } = await changesAfter('PING');
  expect(before.get('process_start_time_seconds')).toBeGreaterThan(1.7e9);
  expect(change).toBeUndefined();
});

test('a scrape needs the password, if there is one', async () => {
  await connections[0]?.sendRaw('CONFIG', 'SET', 'requirepass', 'secret');
  const url = `http://127.0.0.1:${config.number('http-port')}/metrics`;
  expect((await fetch(url)).status).toBe(401);
  const headers = { authorization: 'Bearer secret' };
  expect((await fetch(url, { headers })).status).toBe(200);
  await connections[0]?.sendRaw('CONFIG', 'SET', 'requirepass', '');
});

const monitoring = fileURLToPath(new URL('../../deploy/monitoring', import.meta.url));

/** Returns the PromQL expressions of the dashboard. */
function dashboardQueries(): readonly string[] {
  const text = readFileSync(join(monitoring, 'dashboard.json'), 'utf8');
  const queries: string[] = [];
  JSON.parse(text, (key, value) => {
    if (key === 'expr') queries.push(String(value));
    return value;
  });
  return queries;
}

test('the dashboard and the alerts use only existing metrics', () => {
  const alerts = readFileSync(join(monitoring, 'alerts.yaml'), 'utf8');
  const text = [alerts, ...dashboardQueries()].join('\n');
  const used = new Set(text.match(/\b(fencepost|process)_[a-z_]+/g));
  expect(used.size).toBeGreaterThan(20);
  const known = Object.entries(metrics).flatMap(([name, { type }]) =>
    type === 'histogram' ? [`${name}_bucket`, `${name}_count`] : [name],
  );
  expect([...used].filter((name) => !known.includes(name))).toEqual([]);
});

describe('promtool accepts', { tags: 'nightly' }, () => {
  beforeEach(({ skip }) => skip(lacks('promtool')));

  test('the metrics, also with special characters', async () => {
    addOddMetric();
    const input = await metricsText();
    expect(execFileSync('promtool', ['check', 'metrics'], { input, encoding: 'utf8' })).toBe('');
  });

  test('the alerts, and their tests pass', () => {
    execFileSync('promtool', ['check', 'rules', join(monitoring, 'alerts.yaml')]);
    execFileSync('promtool', ['test', 'rules', join(monitoring, 'alerts-test.yaml')]);
  });

  test('the queries of the dashboard', () => {
    const rules = dashboardQueries().map((query, at) => ({
      record: `query_${at}`,
      expr: query.replaceAll('$__rate_interval', '1m'),
    }));
    const path = join(folder, 'queries.json');
    writeFileSync(path, JSON.stringify({ groups: [{ name: 'dashboard', rules }] }));
    execFileSync('promtool', ['check', 'rules', path]);
  });
});
