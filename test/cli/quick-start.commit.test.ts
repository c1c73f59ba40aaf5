import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { lacks } from '../harness/requirements.ts';
import { startServer } from '../harness/server-process.ts';

const root = fileURLToPath(new URL('../..', import.meta.url));
const redisCliIsMissing = lacks('redis-cli');
const sqliteIsMissing = lacks('sqlite');

interface Step {
  readonly command: string;
  readonly output: string;
}

/**
 * Returns the commands from a page's terminal sessions, each with the output that the page shows.
 */
function stepsOf(page: string): readonly Step[] {
  return [...page.matchAll(/```console\n(.*?)```/gs)].flatMap(([, session = '']) =>
    session
      .split(/^\$ /m)
      .slice(1)
      .map((step) => {
        const [command = '', ...output] = step.trimEnd().split('\n');
        return { command, output: output.join('\n') };
      }),
  );
}

/**
 * Masks the times that differ from run to run: the remaining time of leases, and the start time.
 */
function withoutTimes(output: string): string {
  return output.replace(/\(integer\) [0-9]{5}$/gm, '(integer) time').replace(/[0-9]+ ms$/gm, 'ms');
}

/** Replaces each token with its rank among those in `texts`, which is the same in every run. */
function withRankedTokens(texts: readonly string[]): readonly string[] {
  const token = /\b[0-9]{13,14}\b/g;
  const tokens = [...new Set(texts.join().match(token))].map(Number).sort((a, b) => a - b);
  const rank = (digits: string): string => `token-${tokens.indexOf(Number(digits))}`;
  return texts.map((text) => text.replace(token, rank));
}

test.skipIf(redisCliIsMissing).concurrent.each([
  ['README.md', 4],
  ['docs/use/start.md', 15],
])('the commands in %s print the output that the page shows', async (path, stepCountMin) => {
  const page = readFileSync(join(root, path), 'utf8');
  const steps = stepsOf(page);
  expect(steps.length).toBeGreaterThanOrEqual(stepCountMin);
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-page-'));
  symlinkSync(join(root, 'bin'), join(folder, 'bin'));
  const server = await startServer();
  try {
    const [shown] = /^fencepost .* ready on .*$/m.exec(page) ?? [];
    if (shown !== undefined) {
      const started = shown
        .replace('7379', String(server.port))
        .replace('./data', server.dataFolder);
      expect(withoutTimes(server.output)).toContain(withoutTimes(started));
    }
    for (const [, args = ''] of page.matchAll(/^fencepost call (.+)$/gm)) {
      const call = ['bin/fencepost.js', 'call', '--port', String(server.port), ...args.split(' ')];
      await promisify(execFile)('node', call, { cwd: folder });
    }
    const shownOutputs: string[] = [];
    const printed: string[] = [];
    for (const { command, output } of steps) {
      if (sqliteIsMissing && command.startsWith('sqlite3')) continue;
      // If its output is a pipe, redis-cli prints raw values by default.
      const typed = command.replace('redis-cli -p 7379', `redis-cli --no-raw -p ${server.port}`);
      const { stdout } = await promisify(execFile)('sh', ['-c', typed], { cwd: folder });
      const actual = withoutTimes(stdout.trimEnd());
      // The SQL statements contain the page's tokens, not those of this run.
      if (command.startsWith('sqlite3')) expect(actual, command).toBe(output);
      else {
        printed.push(`${command}\n${actual}`);
        shownOutputs.push(`${command}\n${withoutTimes(output)}`);
      }
    }
    expect(withRankedTokens(printed)).toEqual(withRankedTokens(shownOutputs));
  } finally {
    await server.stop();
    rmSync(folder, { recursive: true, force: true });
  }
});

test('the shell example in docs/use/clients.md works', async () => {
  const page = readFileSync(join(root, 'docs/use/clients.md'), 'utf8');
  const [, script = ''] = /```sh\n(fencepost run .*?)```/s.exec(page) ?? [];
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-clients-'));
  const server = await startServer();
  try {
    writeFileSync(join(folder, 'backup.sh'), '#!/bin/sh\necho "token $FENCEPOST_TOKEN"\n', {
      mode: 0o755,
    });
    const fencepost = `fencepost() { node '${root}bin/fencepost.js' "$@"; }`;
    const env = { ...process.env, FENCEPOST_PORT: String(server.port) };
    const options = { cwd: folder, env };
    const { stdout } = await promisify(execFile)('sh', ['-c', `${fencepost}\n${script}`], options);
    expect(stdout).toMatch(/^token \d{13,14}\n$/);
  } finally {
    await server.stop();
    rmSync(folder, { recursive: true, force: true });
  }
});

test('package.json defines the npm scripts that the README uses', () => {
  const readme = readFileSync(join(root, 'README.md'), 'utf8');
  const { scripts }: { scripts: Readonly<Record<string, string>> } = JSON.parse(
    readFileSync(join(root, 'package.json'), 'utf8'),
  );
  expect(readme).toMatch(/^npm install && npm start( |$)/m);
  expect(readme).toMatch(/^npm test( |$)/m);
  expect(scripts.start).toMatch(/^node (--\S+ )*bin\/fencepost\.js serve --create-default-data$/);
  expect(scripts.test).toEqual(expect.any(String));
});
