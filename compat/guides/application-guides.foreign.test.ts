import { execFile } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { fencepostVersion } from '../../src/telemetry/version.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import { findFailure, lacks } from '../../test/harness/requirements.ts';
import { RunningProcess } from '../../test/harness/running-process.ts';
import { startServer } from '../../test/harness/server-process.ts';
import { prepareEnvironment } from '../python/environment.ts';

/*
 * Pastes the guides for applications, with the real libraries. The cluster has the files from step
 * 1 of docs/operate/production.md, and its machines are loopback addresses. The tests change only
 * addresses, ports and paths, and add no login.
 */

const root = fileURLToPath(new URL('../..', import.meta.url));
const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-guides-'));
const ports = new Map<string, number>();
const nodes: RunningProcess[] = [];
const redlockExamples = ['One address', '2.', 'A database for each address'];
const pythons = (['redis-py-8', 'redis-py-4'] as const).flatMap((name) => {
  const protocol = name === 'redis-py-8' ? 3 : 2;
  const environment = prepareEnvironment(name, { protocol, folderName: `${name}-guides` });
  return environment === undefined ? [] : [{ name, bin: dirname(environment.python) }];
});

/** Returns the code blocks in one language from the section whose heading starts with `start`. */
function blocksOf(page: string, start: string, language: string): readonly string[] {
  const text = fs.readFileSync(join(root, 'docs', page), 'utf8');
  const sections = [...text.split(/^## /m), ...text.split(/^###? /m)];
  const section = sections.find((each) => each.startsWith(start)) ?? '';
  const blocks = [...section.matchAll(/^```(\w*)\n(.*?)^```$/gms)]
    .filter(([, name]) => name === language)
    .map(([, , code = '']) => code);
  if (blocks.length === 0) throw new Error(`${page} has no ${language} block under ${start}`);
  return blocks;
}

function here(text: string): string {
  return text
    .replaceAll('10.0.0.', '127.0.0.')
    .replace(/\b(1?7379|[89]379)\b/g, (port) => String(ports.get(port)))
    .replaceAll('/etc/fencepost/', `${folder}/fencepost/`);
}

function save(name: string, code = ''): void {
  fs.writeFileSync(join(folder, name), here(code));
}

async function paste(script = '', bin = folder): Promise<string> {
  const PATH = [bin, join(folder, 'bin'), process.env.PATH].join(delimiter);
  const env = { ...process.env, PATH, PYTHONDONTWRITEBYTECODE: '1' };
  const options = { cwd: folder, env, timeout: 100_000 };
  return (await promisify(execFile)('sh', ['-ec', here(script)], options)).stdout;
}

async function runJavaScript(page: string, start: string): Promise<string> {
  save('program.mjs', blocksOf(page, start, 'js')[0]);
  return await paste('node program.mjs');
}

/** Runs the example for redis-py's `Lock`, and returns the token that it prints. */
async function runPythonOnCluster(bin: string, edit = (code: string) => code): Promise<number> {
  const [program = '', client] = blocksOf('reference/libraries.md', 'redis-py', 'python');
  save('report.py', edit(program));
  save('locks.py', client);
  const output = await paste('python3 report.py', bin);
  expect(output).toMatch(/^writing part 1 with token (\d+)\nwriting part 2 with token \1\n$/);
  return Number(/\d{13,14}/.exec(output));
}

/** Runs the package for Python on the cluster, and returns the token that the example prints. */
async function runPythonPackage(bin: string): Promise<number> {
  save('new.py', blocksOf('use/python.md', 'Connect to three nodes', 'python')[0]);
  const output = await paste(`PYTHONPATH='${root}/clients/python/src' python3 new.py`, bin);
  return Number(output.replace('writing with token', ''));
}

/**
 * Runs an example of docs/use/clients.md, whose client has the prefix `shop:`, on a local server.
 */
async function expectPrefixedLock(command: string): Promise<void> {
  const server = await startServer();
  onTestFinished(() => server.stop().then(() => undefined));
  await paste(`${command} ${server.port}`);
  const history = await paste(`fencepost history --port ${server.port} shop:report`);
  expect(history).toMatch(/granted.*released/s);
}

/** Lists the packages of the Java clients in the file `classpath`. Returns a reason if it can't. */
function fetchJavaPackages(): string | undefined {
  const goal = ['dependency:build-classpath', `-Dmdep.outputFile=${folder}/classpath`];
  return findFailure(['mvn', '-B', '-q', ...goal], 'Jedis needs Maven', join(root, 'compat/java'));
}

async function createFiles(): Promise<void> {
  save(`fencepost-${fencepostVersion}.tgz`);
  // A program that works with a prefix also works without one.
  await paste(`${blocksOf('operate/production.md', '1.', 'sh').join('').trim()} --prefix app:`);
  for (const name of ['cluster.env', 'fencepost/fencepost.conf']) {
    save(name, fs.readFileSync(join(folder, name), 'utf8'));
  }
}

describe.skipIf(process.platform !== 'linux')('the guides', { timeout: 180_000 }, () => {
  beforeAll(async () => {
    for (const port of ['7379', '8379', '9379', '17379']) ports.set(port, await reservePorts(1));
    for (const name of ['bin', 'node_modules']) fs.mkdirSync(join(folder, name));
    const links = {
      'bin/fencepost': 'bin/fencepost.js',
      'node_modules/fencepost': '.',
      'node_modules/ioredis': 'node_modules/ioredis',
      'node_modules/redis': 'compat/node_modules/redis6',
      'node_modules/redlock': 'compat/node_modules/redlock5',
    };
    for (const [link, target] of Object.entries(links)) {
      fs.symlinkSync(join(root, target), join(folder, link));
    }
    await createFiles();
    const config = join(folder, 'fencepost/fencepost.conf');
    for (const id of [1, 2, 3]) {
      const flags = `--node-id ${id} --host 127.0.0.${id} --data ${folder}/data-${id}`.split(' ');
      const serve = [join(root, 'bin/fencepost.js'), 'serve', '--config', config, ...flags];
      nodes.push(new RunningProcess({ command: [process.execPath, ...serve] }));
    }
    await paste(blocksOf('operate/production.md', '3.', 'sh').join(''));
    await paste('. ./cluster.env; fencepost cluster status --wait');
  });

  afterAll(async () => {
    await Promise.all(nodes.map((node) => node.end('SIGKILL')));
    fs.rmSync(folder, { recursive: true, force: true });
  });

  test.for(pythons)('$name gets no token for a lock that another owner has', async ({ bin }) => {
    const takeAway = '    locks.set(lock.name, "rival", px=1000)\n';
    const edit = (code: string) => code.replace('    token = fencing_token', `${takeAway}$&`);
    await expect(runPythonOnCluster(bin, edit)).rejects.toThrow('the lock has expired');
  });

  test.skipIf(lacks('redis'))('a migration with a pause continues the counter', async () => {
    const redis = await startServer({ kind: 'redis' });
    onTestFinished(() => redis.stop().then(() => undefined));
    await paste(`redis-cli -p ${redis.port} INCRBY token:app:monthly 41`);
    const [clients = ''] = blocksOf('use/migrate.md', 'With a pause', 'js');
    const [, , onlyFencepost = ''] = blocksOf('use/migrate.md', 'Without a pause', 'js');
    const job = `await withLock('app:monthly', (token) => console.log('token', token));`;
    save('job.mjs', `${clients}${onlyFencepost}${job} process.exit();`);
    const steps = blocksOf('use/migrate.md', 'With a pause', 'sh')
      .join('')
      .replace('cache.internal:6379', `127.0.0.1:${redis.port}`)
      .replace('fencepost history app:report', 'node job.mjs\nfencepost history app:monthly');
    const expected = /No blocker so far.*Done: 1 copied.*token 42\n.*granted.*released/s;
    expect(await paste(steps)).toMatch(expected);
  });

  describe('with a key prefix', describePrefixes);

  test('every client works with all nodes, and again without the first one', async () => {
    const runAll = async (): Promise<readonly number[]> => {
      expect(await runJavaScript('use/connect.md', 'Connect with ioredis')).toBe('PONG\n');
      expect(await runJavaScript('operate/production.md', '4.')).toMatch(/^token \d+/);
      const tokens: number[] = [];
      for (const heading of redlockExamples) tokens.push(await runRedlock(heading));
      for (const { bin } of pythons) tokens.push(await runPythonOnCluster(bin));
      for (const { name, bin } of pythons) {
        if (name === 'redis-py-8') tokens.push(await runPythonPackage(bin));
      }
      return tokens;
    };
    const before = await runAll();
    await nodes[0]?.end('SIGTERM');
    const tokens = [0, ...before, ...(await runAll())];
    for (const [at, token] of tokens.slice(1).entries()) {
      expect(token).toBeGreaterThan(tokens[at] ?? 0);
    }
  });
});

/** Returns the token that an example of the Redlock guide prints. */
async function runRedlock(heading: string): Promise<number> {
  save('program.mjs', redlockProgram(heading));
  return Number((await paste('node program.mjs')).replace('token', ''));
}

/** Returns an example with the imports and options of the first. Node 2 is the load balancer. */
function redlockProgram(heading: string): string {
  const [first = ''] = blocksOf('use/redlock.md', 'One address', 'js');
  const [example = ''] = blocksOf('use/redlock.md', heading, 'js');
  if (example === first) return first.replace('locks.internal', '10.0.0.2');
  return first.slice(0, first.indexOf('const redis =')) + example;
}

function describePrefixes(): void {
  test.for([
    { library: 'ioredis', block: 0, client: 'new library.Redis({ port, keyPrefix })' },
    {
      library: 'redis',
      block: 1,
      client: 'await library.createClient({ socket: { port }, keyPrefix }).connect()',
    },
  ])('the example for $library respects its key prefix', async ({ library, block, client }) => {
    const program = `
      import { randomUUID } from 'node:crypto';
      import * as library from '${library}';
      const [port, keyPrefix] = [Number(process.argv[2]), 'shop:'];
      const redis = ${client};
      ${blocksOf('use/clients.md', 'TypeScript', 'ts')[block]}
      process.exit();`;
    save('program.mjs', program);
    await expectPrefixedLock('node program.mjs');
  });

  const lacksJava = lacks('java', fetchJavaPackages);
  test.skipIf(lacksJava)('the example for Jedis takes and releases its lock', async () => {
    const program = `
      import java.util.*;
      import redis.clients.jedis.*;
      class Example {
        public static void main(String[] args) {
          var address = new HostAndPort("127.0.0.1", Integer.parseInt(args[0]));
          ${blocksOf('use/clients.md', 'Java', 'java')[0]}
        }
        static void writeReport(long token) {}
      }`;
    save('Example.java', program);
    await expectPrefixedLock('java -cp @classpath Example.java');
  });

  test.skipIf(lacksJava)("the user app may take and wait for Redisson's locks", async () => {
    save('Locks.java', redissonProgram);
    await paste('keytool -importcert -noprompt -file ca.crt -keystore trust -storepass public');
    const trust = '-Djavax.net.ssl.trustStore=trust -Djavax.net.ssl.trustStorePassword=public';
    expect(await paste(`java ${trust} -cp @classpath Locks.java`)).toContain('[true, true, true]');
  });

  test('the status ends with the list that the guide for Redlock shows', async () => {
    const output = await paste(blocksOf('use/redlock.md', '1.', 'sh').join(''));
    const [list = ''] = blocksOf('use/redlock.md', '1.', '');
    expect(output.trim().split('\n').at(-1)).toBe(here(list).trim());
  });

  test.for(redlockExamples)("Redlock's example under %s respects a key prefix", async (heading) => {
    const prefixed = redlockProgram(heading).replace('const options = {', "$& keyPrefix: 'app:',");
    save('program.mjs', prefixed.replace('app:mutex:report', 'mutex:prefixed'));
    expect(await paste('node program.mjs')).toMatch(/^token \d+/);
  });
}

/** Each lock is held by another thread ID at first, so that Redisson subscribes to its channel. */
const redissonProgram = `
  import java.nio.file.*;
  import java.util.*;
  import java.util.concurrent.*;
  class Locks {
    public static void main(String[] args) throws Exception {
      var config = new org.redisson.config.Config();
      config.setUsername("app").setPassword(Files.readString(Path.of("app.password")).trim());
      config.useSingleServer().setAddress("rediss://10.0.0.2:7379").setTimeout(30000)
          .setConnectTimeout(30000).setConnectionMinimumIdleSize(1);
      var client = org.redisson.Redisson.create(config);
      var shared = client.getReadWriteLock("app:shared");
      var results = new ArrayList<Boolean>();
      for (var pair : List.of(
          List.of(client.getLock("app:plain"), client.getFencedLock("app:plain")),
          List.of(client.getFairLock("app:fair"), client.getFairLock("app:fair")),
          List.of(shared.readLock(), shared.writeLock()))) {
        pair.get(0).lockAsync(2, TimeUnit.SECONDS, -1).get();
        results.add(pair.get(1).tryLock(30, TimeUnit.SECONDS));
        pair.get(1).unlock();
      }
      System.out.println(results);
      System.exit(0);
    }
  }`;
