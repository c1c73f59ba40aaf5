import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { copyWorkingTree, shell, userVariables } from '../../harness/clone.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { findFailure, lacks } from '../../harness/requirements.ts';

/*
 * Follows the README in a new clone, while its servers keep running. A network namespace lets the
 * commands keep their ports. Only `npm install` runs outside, because it needs the registry.
 */

const readme = readFileSync(join(repositoryFolder(), 'README.md'), 'utf8');

/** Returns the commands in blocks, sentences and tables, and the lines of JavaScript, in order. */
function stepsOf(page: string): readonly string[] {
  return [...page.matchAll(/```(\w+)\n(.*?)```|`([^`]+)`/gs)]
    .flatMap(([, language, block = '', inline = '']) => {
      if (language === 'sh') return block.trim().split('\n');
      if (language === 'console') return block.match(/(?<=^\$ ).+/gm) ?? [];
      return /^(fencepost|npm|npx|node|redis-cli) |new Redis\(/.test(inline) ? [inline] : [];
    })
    .flatMap((line) => line.split(' && '));
}

/** Runs a command in its own terminal until the test ends. Returns its ID once it is ready. */
async function keepRunning(cwd: string, command: string, variables = {}): Promise<number> {
  const env = { ...userVariables(), ...variables };
  const child = spawn('sh', ['-c', `exec ${command} 2>&1`], { cwd, env, detached: true });
  const closed = once(child, 'close');
  const pid = Number(child.pid);
  onTestFinished(async () => {
    if (child.exitCode === null) process.kill(-pid, 'SIGINT');
    await closed;
  }, 60_000);
  let output = '';
  await new Promise((resolve, reject) => {
    child.on('close', () => reject(new Error(`${command} has ended:\n${output}`)));
    child.stdout.on('data', (chunk: Buffer) => {
      output += chunk;
      if (/ ready on |^Ready\./m.test(output)) resolve(undefined);
    });
  });
  return pid;
}

/** Returns a program that prints OK if the expression, or its Redlock, gets a lock. */
function programFor(expression: string): string {
  return `import { createRequire } from 'node:module';
    const require = createRequire(${JSON.stringify(join(repositoryFolder(), 'compat/'))});
    const [Redis, Redlock, owner] = [require('ioredis'), require('redlock5').default, 'worker-1'];
    const result = ${expression};
    console.log(result instanceof Redlock ? (await result.acquire(['a'], 60_000)) && 'OK' : result);
    process.exit();`;
}

const findProblem = (): string | undefined =>
  findFailure(['unshare', '-n', 'ip', 'link', 'set', 'lo', 'up'], 'needs root and iproute2');

test.skipIf(process.platform !== 'linux' || lacks('redis-cli') || lacks('namespaces', findProblem))(
  "the README's commands work in the order shown",
  { timeout: 1_200_000 },
  async () => {
    const folder = mkdtempSync(join(tmpdir(), 'fencepost-readme-'));
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }), 120_000);
    const [clone, project] = [join(folder, 'clone'), join(folder, 'project')];
    await copyWorkingTree(clone);
    mkdirSync(project);
    writeFileSync(join(project, 'report.mts'), /```ts\n(.*?)```/s.exec(readme)?.[1] ?? '');
    const prefix = join(folder, 'global');
    const variables = { npm_config_prefix: prefix, PATH: `${prefix}/bin:${userVariables().PATH}` };
    const network = "unshare -n sh -c 'ip link set lo up && echo Ready. && exec cat'";
    const inside = `nsenter -n -t ${await keepRunning(folder, network)}`;

    const outputs = new Map<string, string>();
    // site.slow.nightly.test.ts runs `npm run docs`. The introduction only names commands.
    const steps = stepsOf(readme.slice(readme.indexOf('## Quick start')));
    for (const step of steps.filter((each) => each !== 'npm run docs')) {
      const cwd = /\/path\/to\/fencepost|report\.mts/.test(step) ? project : clone;
      if (step.startsWith('npm install')) {
        await shell(cwd, step.replace('/path/to/fencepost', clone), variables);
      } else if (/^(npm start|fencepost (dev|serve))/.test(step)) {
        await keepRunning(cwd, `${inside} ${step}`, variables);
      } else if (step.includes('new Redis(')) {
        writeFileSync(join(folder, 'line.mjs'), programFor(step));
        expect(await shell(folder, `${inside} node line.mjs`), step).toBe('OK\n');
      } else {
        // Every commit runs all quick tests, so one file is enough here.
        const command = step === 'npm test' ? `${step} -- test/raft/election.test.ts` : step;
        outputs.set(step, await shell(cwd, `${inside} ${command}`, variables));
      }
      // redis-cli exits with 0 after an error reply.
      if (step.startsWith('redis-cli')) expect(outputs.get(step), step).toMatch(/^(OK|\d*)\n$/);
    }
    expect(outputs.get('npm test')).toContain('1 passed');
    expect(outputs.get('node report.mts')).toMatch(/^token \d+\n$/);
  },
);
