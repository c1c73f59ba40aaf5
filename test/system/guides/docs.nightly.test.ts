import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { eventually } from '../../harness/eventually.ts';
import { reservePorts } from '../../harness/free-port.ts';
import { askRaftInfo } from '../../harness/raft-info.ts';
import { lacks } from '../../harness/requirements.ts';

const root = fileURLToPath(new URL('../../..', import.meta.url));
const page = readFileSync(join(root, 'docs/operate/cluster.md'), 'utf8');
const redisCliIsMissing = lacks('redis-cli');
const groupCount = 2;

/** Returns the code blocks in one language from the section with this heading. */
function blocksOf(heading: string, language: string): readonly string[] {
  const start = page.indexOf(heading);
  expect(start, heading).toBeGreaterThan(0);
  const [section = ''] = page.slice(start).split('\n## ');
  const fence = new RegExp(`\`\`\`${language}\\n(.*?)\`\`\``, 'gs');
  return [...section.matchAll(fence)].map(([, block = '']) => block);
}

/** A script that was pasted into a shell. It runs until `stop` is called. */
class Pasted {
  output = '';
  readonly #shell: ChildProcess;

  constructor(script: string) {
    // The shell gets its own process group, so that `stop` also ends everything that it started.
    this.#shell = spawn('sh', ['-c', `${script}\nwait`], {
      cwd: folder,
      detached: true,
      stdio: ['ignore', 'pipe', 'pipe'],
      env: environment(),
    });
    for (const stream of [this.#shell.stdout, this.#shell.stderr]) {
      stream?.on('data', (chunk: Buffer) => {
        this.output += chunk.toString('utf8');
      });
    }
  }

  async stop(): Promise<void> {
    const { pid, exitCode, signalCode } = this.#shell;
    if (pid === undefined || exitCode !== null || signalCode !== null) return;
    const ended = once(this.#shell, 'close');
    process.kill(-pid, 'SIGTERM');
    await ended;
  }
}

let folder = '';
let firstPort = 0;
let firstPeerPort = 0;
const pasted: Pasted[] = [];

beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), 'fencepost-cluster-page-'));
  symlinkSync(join(root, 'bin/fencepost.js'), join(folder, 'fencepost'));
  // The page uses consecutive ports.
  firstPort = await reservePorts(3);
  firstPeerPort = await reservePorts(3);
});

afterAll(async () => {
  await Promise.all(pasted.map((each) => each.stop()));
  rmSync(folder, { recursive: true, force: true });
});

function clientPort(id: number): number {
  return firstPort + id - 1;
}

/** Puts `fencepost` on the path, and makes node 1 its default server. */
function environment(): NodeJS.ProcessEnv {
  const PATH = `${folder}${delimiter}${process.env.PATH}`;
  return { ...process.env, PATH, FENCEPOST_PORT: String(clientPort(1)) };
}

/** Replaces the ports in a script with free ones. */
function here(text: string): string {
  return text.replace(/\b(1?73[78]\d)\b/g, (written) => {
    const number = Number(written);
    return String(number > 10_000 ? firstPeerPort + number - 17_379 : firstPort + number - 7_379);
  });
}

async function shell(script: string): Promise<string> {
  return await new Promise((resolve) => {
    const env = environment();
    execFile('sh', ['-c', script], { cwd: folder, env }, (_error, stdout, stderr) => {
      resolve(`${stdout}${stderr}`.trimEnd());
    });
  });
}

async function agreed(ids: readonly number[]): Promise<void> {
  await eventually('the nodes know all leaders', 20_000, async () => {
    const seen = await Promise.all(ids.map((id) => askRaftInfo({ port: clientPort(id) }, 2_000)));
    const known = seen.map((lines = []) => lines.filter(({ leader }) => ids.includes(leader)));
    return known.every(({ length }) => length === groupCount) ? true : undefined;
  });
}

describe('docs/operate/cluster.md', () => {
  const tryIt = '## Try it on one machine';
  const [start = '', init = ''] = blocksOf(tryIt, 'sh');

  test('the pasted commands create a three-node cluster', async () => {
    pasted.push(new Pasted(here(start)));
    await shell(here(init));
    await agreed([1, 2, 3]);
  });

  test.skipIf(redisCliIsMissing)('the page shows the actual output of the commands', async () => {
    const [session = ''] = blocksOf(tryIt, 'console');
    const steps = session.split(/^\$ /m).slice(1);
    expect(steps.length).toBeGreaterThan(2);
    for (const step of steps) {
      const [command = '', ...output] = step.trimEnd().split('\n');
      // If its output is a pipe, redis-cli prints raw values by default.
      const typed = here(command).replace('redis-cli', 'redis-cli --no-raw');
      const masked = (text: string): string => text.replace(/\d{13,14}/, 'TOKEN');
      expect(masked(await shell(typed)), command).toBe(masked(output.join('\n')));
    }
  });

  test('the same commands start the nodes again', async () => {
    await Promise.all(pasted.splice(0).map((each) => each.stop()));
    pasted.push(new Pasted(here(start)));
    await agreed([1, 2, 3]);
  });
});
