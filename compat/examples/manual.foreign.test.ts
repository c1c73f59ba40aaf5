import { copyFileSync, cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { askOnce } from '../../test/harness/connection.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { buildJavaDriver, javaArgs } from '../java/java-client.ts';
import { Access } from './access.ts';
import { javaClasspath, pathOf, prepareGo, prepareJava } from './forms.ts';
import { run } from './run.ts';
import { exampleWith } from './tokens/worker.ts';

/* Runs the manual's code around the lock files for Go and Java. */

const timeout = 300_000;
const hasGo = prepareGo().length > 0;
const hasJava = prepareJava().length > 0 && buildJavaDriver();

describe.skipIf(!hasGo)("the manual's code in Go", { timeout }, () => {
  test('includes a fixture, which starts a server and stops it', async () => {
    const { folder, env } = createProject();
    cpSync(pathOf('../../examples/go'), folder, { recursive: true });
    const packages = ['bufio', 'context', 'errors', 'net', 'os', 'os/exec', 'strings', 'testing'];
    packages.push('time', 'github.com/redis/go-redis/v9', 'example.com/report/fencepost');
    const source = `package main
      ${packages.map((name) => `import "${name}"`).join('\n')}
      ${exampleWith('../examples/README.md', 'func startLocks(')}
      func TestFixture(t *testing.T) {
        var address string
        t.Run("job", func(t *testing.T) {
          locks := startLocks(t)
          ctx := t.Context()
          err := locks.Do(ctx, "report", time.Minute, 0, func(context.Context, int64) error {
            return locks.Do(ctx, "report", time.Minute, 0, nil)
          })
          if !errors.Is(err, fencepost.ErrTaken) { t.Fatal(err) }
          address = lastAddress
        })
        if _, err := net.Dial("tcp", address); address == "" || err == nil { t.Fatal("no stop") }
      }
      var lastAddress string`.replace('client := ', 'lastAddress = address; $&');
    writeFileSync(join(folder, 'main_test.go'), source);
    expect(await run(['go', 'test', '-v', '.'], folder, env)).toContain('--- PASS: TestFixture');
  });
});

describe.skipIf(!hasJava)("the manual's code in Java", { timeout }, () => {
  const packages = ['java.io', 'java.nio.file', 'java.time', 'java.util', 'redis.clients.jedis'];
  const imports = `import fencepost.Locks; ${packages.map((name) => `import ${name}.*;`).join('')}`;

  test('includes a fixture, which starts a server and stops it', async () => {
    const { folder, env } = createProject();
    const source = `${imports} import org.junit.jupiter.api.*;
      class ReportTest {
        ${exampleWith('../examples/README.md', 'static void startServer(')}
        @Test @SuppressWarnings("try") void excludes() throws Exception {
          var minute = Duration.ofMinutes(1);
          try (var lease = locks.hold("report", minute, Duration.ZERO)) {
            Assertions.assertThrows(
                Locks.TakenException.class, () -> locks.hold("report", minute, Duration.ZERO));
          }
          System.out.println("port " + address.getPort());
        }
      }`;
    writeFileSync(join(folder, 'ReportTest.java'), source);
    const classpath = ['-cp', `.:${javaClasspath()}:${javaArgs().at(-1)}`];
    await run(['javac', ...classpath, 'ReportTest.java'], folder);
    const junit = ['org.junit.platform.console.ConsoleLauncher', 'execute', '-c', 'ReportTest'];
    const output = await run(['java', ...classpath, ...junit], folder, env);
    expect(output).toContain('1 tests successful');
    const port = Number(/^port (\d+)/m.exec(output)?.[1]);
    expect(await askOnce({ port }, ['PING'], 1_000)).toBeUndefined();
  });

  test('connects with Sentinel and a private CA, also while a node is down', async () => {
    const { folder } = createProject();
    const ports = await startCluster(folder);
    await run(['sh', '-c', exampleWith('use/connect.md', 'keytool')], folder);
    const connect = exampleWith('use/connect.md', 'RedisSentinelClient').replace(
      /10\.0\.0\.(\d):7379/g,
      (_, id) => `127.0.0.1:${ports[id - 1]}`,
    );
    const source = `${imports}
      class Example {
        public static void main(String[] args) throws Exception {
          ${connect}
          Example.redis = redis;
          ${exampleWith('use/clients.md', 'locks.hold(')}
          System.out.println("held afterwards: " + redis.exists("app:report"));
          locks.close();
          redis.close();
        }
        static UnifiedJedis redis;
        static void writeReport(long token) {
          System.out.println("token " + token + ", held: " + redis.exists("app:report"));
        }
      }`;
    writeFileSync(join(folder, 'Example.java'), source);
    const output = await run(['java', '-cp', javaClasspath(), 'Example.java'], folder);
    expect(output).toMatch(/^token \d+, held: true$/m);
    expect(output).toContain('held afterwards: false');
  });
});

/** Returns an empty folder, and the variables with which a program finds `fencepost`. */
function createProject() {
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-manual-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const bin = mkdtempSync(join(folder, 'bin-'));
  symlinkSync(pathOf('../../bin/fencepost.js'), join(bin, 'fencepost'));
  return { folder, env: { PATH: `${bin}:${process.env.PATH}` } };
}

/** Kills the first of three nodes, writes the client's files, and returns all TLS ports. */
async function startCluster(folder: string): Promise<readonly number[]> {
  const access = new Access();
  const tlsPorts = new Map<number, number>();
  const group = await NodeGroup.choose({
    partitionCount: 1,
    args: access.args,
    flagsOf: (port) => ['--tls-port', `${tlsPorts.get(port)}`],
  });
  onTestFinished(async () => {
    await group.stop();
    access.authority.remove();
  });
  for (const id of group.ids) tlsPorts.set(group.sparePortOf(id), await reservePorts(1));
  await group.startAll();
  await group.leaders();
  await group.end(1, 'SIGKILL');
  await expect.poll(() => group.ask(2, 'DBSIZE')).toBe(0);
  copyFileSync(access.login.ca, join(folder, 'ca.crt'));
  writeFileSync(join(folder, 'app.password'), `${access.login.password}\n`);
  return [...tlsPorts.values()];
}
