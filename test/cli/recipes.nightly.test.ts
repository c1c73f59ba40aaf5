import { execFile, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { FencepostClient } from '../../src/index.ts';
import { eventually } from '../harness/eventually.ts';
import { findFreePort } from '../harness/free-port.ts';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/* Runs the snippets of docs/use. */

const root = fileURLToPath(new URL('../..', import.meta.url));
const curlIsMissing = lacks('curl');
const sqliteIsMissing = lacks('sqlite');
const pythonIsMissing = lacks('cloud-sdks');

let server: ServerProcess;
let httpPort: number;
let locks: FencepostClient;
/** A client whose server is down. */
let lost: FencepostClient;
let lostPort: number;
let folder: string;

beforeAll(async () => {
  httpPort = await findFreePort();
  server = await startServer({ args: ['--http-port', String(httpPort)] });
  lostPort = await findFreePort();
  locks = new FencepostClient({ nodes: [`127.0.0.1:${server.port}`] });
  lost = new FencepostClient({ nodes: [`127.0.0.1:${lostPort}`] });
  folder = mkdtempSync(join(tmpdir(), 'fencepost-recipes-'));
});

afterAll(async () => {
  await locks.close();
  await lost.close();
  await server.stop();
  rmSync(folder, { recursive: true, force: true });
});

/** Returns the snippets of a page, or of one of its sections, in one language. */
function snippetsOf(page: string, language: string, heading?: string): readonly string[] {
  const whole = readFileSync(join(root, `docs/use/${page}.md`), 'utf8');
  const section = whole.split(/^## /m).find((part) => part.startsWith(`${heading}\n`));
  const content = heading === undefined ? whole : (section ?? '');
  const snippets = content.matchAll(new RegExp(`\`\`\`${language}\n(.*?)\`\`\``, 'gs'));
  return Array.from(snippets, ([, code = '']) => code);
}

/** Runs JavaScript that uses the given variables. */
async function runScript(code = '', variables: Readonly<Record<string, unknown>>): Promise<void> {
  const AsyncFunction = Object.getPrototypeOf(async () => {}).constructor;
  await new AsyncFunction(...Object.keys(variables), code)(...Object.values(variables));
}

/** Runs a shell script, and returns its exit code. */
async function runShell(code = '', port = server.port): Promise<number> {
  const fencepost = `fencepost() { node '${root}bin/fencepost.js' "$@"; }`;
  const env = { ...process.env, FENCEPOST_PORT: String(port) };
  const script = promisify(execFile)('sh', ['-c', `${fencepost}\n${code}`], { cwd: folder, env });
  return await script.then(
    () => 0,
    (failure) => failure.code,
  );
}

/** Creates a script that adds a line to the file `log`, and fails if it runs twice at a time. */
function writeJob(name: string): void {
  const job = `mkdir busy || exit 1; sleep 0.2; rmdir busy; echo ${name} >> log`;
  writeFileSync(join(folder, name), `#!/bin/sh\n${job}\n`, { mode: 0o755 });
}

/** Returns how often a job has run. */
function runsOf(name: string): number {
  return readFileSync(join(folder, 'log'), 'utf8').split(`${name}\n`).length - 1;
}

test('deploy: migrations run one after the other, and a second deployment is refused', async () => {
  const [migrate, deploy] = snippetsOf('recipes', 'sh', 'Deployments');
  for (const name of ['migrate.sh', 'deploy.sh']) writeJob(name);
  writeFileSync(join(folder, 'start.sh'), '#!/bin/sh\necho start.sh >> log\n', { mode: 0o755 });
  expect(await Promise.all([runShell(migrate), runShell(migrate)])).toEqual([0, 0]);
  expect([runsOf('migrate.sh'), runsOf('start.sh')]).toEqual([2, 2]);
  expect(await runShell(deploy)).toBe(0);
  await locks.using('deploy:production', { ttlMs: 30_000 }, async () => {
    expect(await runShell(deploy)).toBe(75);
  });
  expect(runsOf('deploy.sh')).toBe(1);
});

test('leader: a candidate leads until it resigns, and others can see it', async () => {
  const events: unknown[] = [];
  const scheduler = {
    start: ({ term }: { term: number }) => events.push(typeof term),
    stop: () => events.push('stopped'),
  };
  const [elect, observe = ''] = snippetsOf('leader', 'js');
  const output = { log: (line: string) => events.push(line) };
  const resign = observe.replace(/\n}\n$/, '\n  if (leader) stop.abort();\n}\nawait election;');
  await runScript(elect + resign, { locks, scheduler, console: output });
  expect(events.filter((event) => event !== 'no leader')).toEqual([
    'number',
    'http://10.0.0.7:8080',
    'stopped',
  ]);
});

test('payments: two workers charge an order once', async () => {
  const order = { amount: 10, isPaid: false };
  const charges: unknown[] = [];
  const variables = {
    locks,
    id: 42,
    orders: {
      find: async () => ({ ...order }),
      markPaid: async () => {
        order.isPaid = true;
      },
    },
    payments: {
      charge: async (...charge: readonly unknown[]) => {
        charges.push(charge);
        await eventually('the other worker waits', 20_000, async () => {
          return (await locks.get('order:42'))?.waiters === 1 || undefined;
        });
      },
    },
  };
  const [charge] = snippetsOf('recipes', 'js', 'Payments');
  await Promise.all([runScript(charge, variables), runScript(charge, variables)]);
  expect(charges).toEqual([[10, { idempotencyKey: 'order:42' }]]);
});

test('rate limits: a user is refused after 16 attempts, and others are not', async () => {
  const [attempt] = snippetsOf('recipes', 'js', 'Rate limits');
  let count = 0;
  const guess = async () => {
    for (;;) {
      await runScript(attempt, { locks, user: 'ann' });
      count += 1;
    }
  };
  await expect(guess()).rejects.toThrow(/^too many attempts, try again in \d+ s$/);
  // On a busy machine, one more attempt may be allowed every two seconds.
  expect(count).toBeGreaterThanOrEqual(16);
  await runScript(attempt, { locks, user: 'bob' });
});

test('outage: work that fails closed does not start, and work that fails open does', async () => {
  const [closed = '', open] = snippetsOf('recipes', 'js', 'During an outage');
  let count = 0;
  const work = async () => {
    count += 1;
  };
  const variables = { payOut: work, createThumbnails: work };
  const impatient = closed.replace('60_000', '500');
  await expect(runScript(impatient, { locks: lost, ...variables })).rejects.toThrow(/no reply/i);
  expect(count).toBe(0);
  await runScript(impatient, { locks, ...variables });
  await runScript(open, { locks, ...variables });
  expect(count).toBe(2);
  await runScript(open, { locks: lost, ...variables });
  expect(count).toBe(3);
  await locks.using('thumbnails', { ttlMs: 30_000 }, () =>
    runScript(open, { locks, ...variables }),
  );
  expect(count).toBe(3);
});

test('outage: a shell script can continue without a lock', async () => {
  const [script] = snippetsOf('recipes', 'sh', 'During an outage');
  writeJob('thumbnails.sh');
  await runShell(script, lostPort);
  expect(runsOf('thumbnails.sh')).toBe(1);
  await runShell(script);
  expect(runsOf('thumbnails.sh')).toBe(2);
  await locks.using('thumbnails', { ttlMs: 30_000 }, () => runShell(script));
  expect(runsOf('thumbnails.sh')).toBe(2);
  writeFileSync(join(folder, 'thumbnails.sh'), '#!/bin/sh\necho thumbnails.sh >> log; exit 69\n');
  await runShell(script);
  expect(runsOf('thumbnails.sh')).toBe(3);
});

test.skipIf(curlIsMissing)('http: a lock is taken, extended, released and inspected', async () => {
  const [take = '', renew = '', inspect = ''] = snippetsOf('http', 'sh');
  const curl = async (code: string): Promise<string> => {
    const script = `set -e\n${code.replaceAll('localhost:8379', `127.0.0.1:${httpPort}`)}`;
    return (await promisify(execFile)('sh', ['-c', script])).stdout;
  };
  const lease = { name: 'report', owner: 'worker-1', token: expect.any(Number) };
  expect(JSON.parse(await curl(take))).toEqual(lease);
  const [holder, waiters, history] = (await curl(inspect)).split(/(?<=\})(?=\{)/);
  expect(JSON.parse(holder ?? '')).toMatchObject(lease);
  expect([waiters, history]).toEqual(['{"waiters":[]}', expect.stringMatching(/"granted"/)]);
  expect(JSON.parse(await curl(renew))).toEqual(lease);
  expect(await locks.get('report')).toBeNull();
});

/** Runs SQL with parameters, and returns its output and the number of rows that changed last. */
function runSql(code = '', { token = 0, body = '' } = {}): string {
  const parameters = `.parameter set :id 1\n.parameter set :token ${token}\n`;
  const input = `${parameters}.parameter set :body "'${body}'"\n${code}\nSELECT changes();`;
  const { stdout, stderr } = spawnSync('sqlite3', ['test.db'], { cwd: folder, input });
  expect(stderr.toString()).toBe('');
  return stdout.toString();
}

test.skipIf(sqliteIsMissing)('tokens: SQL rejects smaller ones, also through HTTP', async () => {
  const [update, addColumn, , updateFirst] = snippetsOf('tokens', 'sql');
  runSql(
    'CREATE TABLE report (id INTEGER PRIMARY KEY, body TEXT); INSERT INTO report VALUES (1, 0);',
  );
  runSql(addColumn);
  expect(runSql(update, { token: 3, body: 'new' })).toBe('1\n');
  expect(runSql(update, { token: 2, body: 'late' })).toBe('0\n');
  expect(runSql(updateFirst, { token: 4 })).toBe('new\n1\n');
  expect(runSql(update, { token: 3, body: 'late' })).toBe('0\n');

  let service: Server | undefined;
  await runScript(snippetsOf('tokens', 'js')[0], {
    createServer: (listener: RequestListener) => {
      service = createServer(listener).listen(0, '127.0.0.1');
    },
    saveReport: async (body: string, token: number) => runSql(update, { token, body }) === '1\n',
    text,
  });
  if (service) await once(service, 'listening');
  const address = service?.address();
  const port = typeof address === 'object' ? address?.port : undefined;
  const send = async (headers: Readonly<Record<string, string>>) => {
    const options = { method: 'PUT', body: 'sent', headers };
    return (await fetch(`http://127.0.0.1:${port}`, options)).status;
  };
  expect(await send({ 'fencing-token': '5' })).toBe(204);
  expect(await send({ 'fencing-token': '4' })).toBe(409);
  expect(await send({})).toBe(400);
  service?.close();
});

// Install them with `pip install boto3 confluent-kafka 'moto[dynamodb,s3]' redis`.
test.skipIf(pythonIsMissing)('tokens: DynamoDB, S3 and Kafka reject late writes', async () => {
  const file = fileURLToPath(new URL('recipes.py', import.meta.url));
  const snippets = JSON.stringify(snippetsOf('tokens', 'python'));
  const args = [file, snippets, String(server.port)];
  const { stdout } = await promisify(execFile)('python3', args);
  const late = 'a later holder has already written';
  expect(stdout.trim().split('\n')).toEqual([
    'DynamoDB 1 None',
    'DynamoDB 3 None',
    `DynamoDB 2 ${late}`,
    'DynamoDB 3 None',
    'S3 1 None',
    'S3 3 None',
    `S3 2 ${late}`,
    'S3 3 None',
    'S3 4 412',
    'Kafka first None',
    'Kafka second None',
    'Kafka first the lock is lost',
  ]);
});
