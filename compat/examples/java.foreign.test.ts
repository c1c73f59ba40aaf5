import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { askOnce } from '../../test/harness/connection.ts';
import { withServer } from '../harness/target.ts';
import { javaClasspath, prepareJava } from './forms.ts';
import { run } from './run.ts';

/* The cases that need a Java program of their own. */

describe.skipIf(prepareJava().length === 0)('a lease in Java', () => {
  test('stops another thread of its job once it is closed', async () => {
    const output = await runProgram(`
      var lease = locks.hold("job", minute, minute);
      var sleeper = new FutureTask<>(() -> lease.awaitLoss(minute));
      new Thread(sleeper).start();
      System.out.println("held: " + lease.isLost());
      lease.close();
      System.out.println("closed: " + lease.isLost() + ", " + sleeper.get());`);
    expect(output).toContain('held: false\nclosed: true, true\n');
  });

  test("has the key prefix of Jedis' configuration", async () => {
    const output = await runProgram(`
      var prefix = new redis.clients.jedis.util.PrefixedKeyArgumentPreProcessor("shop:");
      var prefixed = DefaultJedisClientConfig.builder().user("app").password("secret")
          .commandKeyArgumentPreProcessor(prefix).build();
      var lease = new Locks(address, prefixed).hold("job", minute, minute);
      try {
        locks.hold("shop:job", minute, Duration.ZERO);
      } catch (Locks.TakenException taken) {
        System.out.println(taken.getMessage());
      }`);
    expect(output).toContain('another owner holds the lock shop:job');
  });

  test('names the error that has ended it', async () => {
    const output = await runProgram(`
      try (var lease = locks.hold("job", Duration.ofSeconds(9), minute)) {
        lease.awaitLoss(minute);
      } catch (Locks.LostException loss) {
        System.out.println("cause: " + loss.getCause());
      }`);
    expect(output).toMatch(/cause: .*NOPERM.*kextend/i);
  });
});

/** Returns the output of the statements, whose user may not extend a lease. */
async function runProgram(statements: string): Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-examples-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const packages = ['fencepost', 'java.time', 'java.util.concurrent', 'redis.clients.jedis'];
  let output = '';
  await withServer({}, async ({ port }) => {
    const rules = ['on', '>secret', '~*', '+klock', '+kunlock'];
    expect(await askOnce({ port }, ['ACL', 'SETUSER', 'app', ...rules], 30_000)).toBe('OK');
    const source = `${packages.map((name) => `import ${name}.*;`).join('')}
      class Example {
        public static void main(String[] args) throws Exception {
          var config = DefaultJedisClientConfig.builder().user("app").password("secret").build();
          var address = new HostAndPort("127.0.0.1", ${port});
          var locks = new Locks(address, config);
          var minute = Duration.ofMinutes(1);
          ${statements}
        }
      }`;
    writeFileSync(join(folder, 'Example.java'), source);
    output = await run(['java', '-cp', javaClasspath(), 'Example.java'], folder);
  });
  return output;
}
