import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Command } from 'commander';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { examples } from '../../src/cli/examples.ts';
import { createProgram } from '../../src/cli/main.ts';
import { checkUsage } from '../../src/cli/usage.ts';
import { runMain } from '../harness/run-main.ts';
import { startServer } from '../harness/server-process.ts';

const folder = mkdtempSync(join(tmpdir(), 'fencepost-test-'));
afterAll(() => rmSync(folder, { recursive: true }));

/** Returns the arguments that a shell passes to `fencepost`. */
async function argumentsOf(line: string): Promise<string[]> {
  const script = `exec 3>&1; fencepost() { printf '%s\\n' "$@" >&3; }; source() { :; }; ${line}`;
  const { stdout } = await promisify(execFile)('bash', ['-c', script], { cwd: folder });
  return stdout.trimEnd().split('\n');
}

/** Parses the arguments as `main` does, and returns the help of the command that would run. */
function parse(args: readonly string[]): string {
  let help = '';
  const writeOut = (text: string): void => {
    help += text;
  };
  const disarm = (command: Command): void => {
    command.configureOutput({ writeOut, outputError: () => {} });
    if (command.commands.length === 0) command.action(() => command.outputHelp());
    command.commands.forEach(disarm);
  };
  const program = createProgram(args, () => {});
  disarm(program);
  checkUsage(program, args);
  program.parse(args, { from: 'user' });
  return help;
}

test.for(Object.values(examples).flat())('%j is valid, and in its help', async (line) => {
  expect(parse(await argumentsOf(line))).toContain(`\n  ${line}\n`);
});

test.for(['lock x --ttl 5', 'get x --ttl 5s', 'unlock x'])('the example %j would fail', (line) => {
  expect(() => parse(line.split(' '))).toThrow();
});

test('the examples work one after another', { tags: 'nightly' }, async () => {
  const server = await startServer();
  onTestFinished(async () => {
    await server.stop();
  });
  const env = { FENCEPOST_NODES: `127.0.0.1:${server.port}` };
  const paths = 'run lock extend get locks waiters unlock lock force history doctor call'.split(
    ' ',
  );
  for (const path of [...paths, 'cluster status', 'backup', 'restore']) {
    expect(examples).toHaveProperty([path]);
    for (const line of examples[path] ?? []) {
      const words = await argumentsOf(line);
      const args = words.map((word) => (/^example[.-]/.test(word) ? join(folder, word) : word));
      expect(await runMain(args, { env }), line).toMatchObject({ code: 0 });
    }
  }
});

test.for(['lock', 'get', 'cluster add', 'check', '--lock x'])(
  'the help of `%s` lists the connection options after its own',
  async (path) => {
    const { stdout } = await runMain([...path.split(' '), '--help']);
    const [own, connection] = stdout.split('\nConnection options:\n');
    expect(own).toContain('\nOptions:\n');
    // The commands for a whole server have no --db.
    const count = /^(cluster|check)/.test(path) ? 13 : 14;
    expect(connection?.split('\n\n')[0]?.match(/^ {2}-/gm)).toHaveLength(count);
  },
);
