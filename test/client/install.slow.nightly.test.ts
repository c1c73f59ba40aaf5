import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { copyWorkingTree, shell } from '../harness/clone.ts';
import { findFreePort } from '../harness/free-port.ts';
import { repositoryFolder } from '../harness/product.ts';
import { RunningProcess } from '../harness/running-process.ts';
import { startServer } from '../harness/server-process.ts';

/**
 * Installs the package in the ways that docs/operate/install.md lists. npm is the one on the path.
 */
vi.setConfig({ testTimeout: 600_000, hookTimeout: 600_000 });

const root = repositoryFolder();
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
let folder: string;
let clone: string;

function createProject(): string {
  const project = mkdtempSync(join(folder, 'project-'));
  writeFileSync(join(project, 'package.json'), '{}');
  return project;
}

/** Copies the working tree into a new repository, so that uncommitted changes are tested, too. */
beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), 'fencepost-install-'));
  clone = join(folder, 'a clone');
  await copyWorkingTree(clone);
  const author = '-c user.name=test -c user.email=test@localhost -c commit.gpgsign=false';
  await shell(clone, `git init -q && git add -A && git ${author} commit -qm copy`);
  await shell(clone, 'npm install && npm pack --pack-destination .. && npm run pack:client ..');
});

afterAll(() => rmSync(folder, { recursive: true, force: true }));

const archive = () => join(folder, `fencepost-${version}.tgz`);

/** The arguments of `npm install`. */
const sources = {
  'an archive': () => `'${archive()}'`,
  'a git URL': () => `--allow-git=root 'git+file://${encodeURI(clone)}'`,
  'a clone': () => `'${clone}'`,
};

/** Checks the server, the dashboard and the commands for locks, which use the client. */
async function expectToWork(project: string, fencepost: string): Promise<void> {
  expect(await shell(project, `${fencepost} --version`)).toBe(`${version}\n`);
  const dev = new RunningProcess({ command: [fencepost, 'dev', '--port', '0'] });
  try {
    await expect.poll(() => dev.output).toContain('Ready.');
    const [, node, httpUrl] = /redis:\/\/(\S+) +(\S+)/.exec(dev.output) ?? [];
    const packages = ['preact.js', 'htm.js', 'uplot.js', 'uplot.css'];
    for (const path of ['', 'main.js', ...packages.map((name) => `packages/${name}`)]) {
      expect((await fetch(`${httpUrl}/${path}`)).status, path).toBe(200);
    }
    const piped = `printf 'lock a 60000\\nunlock a\\nlock a 60000\\n' | ${fencepost} shell`;
    const output = await shell(project, piped, { FENCEPOST_NODES: node });
    expect(output.match(/ \d{13,14}$/gm), output).toHaveLength(2);
  } finally {
    // Yarn 4 passes only this signal on.
    await dev.end('SIGTERM');
  }
}

/** Yarn 4 replaces `node:fs`, and `dev` writes no checkpoint. */
async function expectToKeepData(project: string, fencepost: string): Promise<void> {
  const FENCEPOST_NODES = `127.0.0.1:${await findFreePort()}`;
  const run = (args: string) => shell(project, `${fencepost} ${args}`, { FENCEPOST_NODES });
  const serve = async (data: string, work: () => Promise<unknown>) => {
    const port = FENCEPOST_NODES.replace(/.*:/, '');
    const flags = ['--data', data, '--port', port, '--audit-file', join(project, 'audit.log')];
    const server = new RunningProcess({ command: [fencepost, 'serve', ...flags] });
    try {
      await expect.poll(() => server.output).toContain('ready');
      await work();
    } finally {
      await server.end('SIGTERM');
    }
    expect(server.output).not.toMatch(/error|fatal/);
  };
  await serve(join(project, 'data'), async () => {
    await run('call SET kept me NX PX 600000');
    await run('backup locks.backup');
  });
  await shell(project, 'cp -r data copy');
  await run('restore locks.backup --data restored --wait 0');
  const tokens: number[] = [];
  for (const data of ['data', 'copy', 'restored']) {
    await serve(join(project, data), async () => {
      expect(await run('call GET kept')).toMatch(/me/);
      if (data === 'copy') await run('cluster end-recovery');
      tokens.push(Number(/\d+$/m.exec(await run('call KLOCK next me 600000'))?.[0]));
    });
  }
  const [original = Number.NaN, ...later] = tokens;
  for (const token of later) expect(token).toBeGreaterThan(original);
}

const setUp = 'cluster setup 127.0.0.2 127.0.0.3 127.0.0.4';

/** Follows the advice of a refusal. Either way, the installers must get a program that works. */
async function expectToSetUp(project: string, fencepost: string): Promise<void> {
  await shell(project, `${fencepost} ${setUp}`).catch(async (failure) => {
    expect(String(failure)).toContain(`copy fencepost-${version}.tgz into`);
    expect(String(failure)).not.toContain('npm error');
    await shell(project, `cp '${archive()}' . && ${fencepost} ${setUp}`);
  });
  await shell(project, 'npm install -g --offline --prefix machine ./node-1/fencepost.tgz');
  await expectToWork(project, join(project, 'machine/bin/fencepost'));
}

describe.each(Object.entries(sources))('from %s', (_, source) => {
  test('it works as a dependency', async () => {
    const project = createProject();
    await shell(project, `npm install ${source()}`);
    if (source().includes('git+file:')) {
      writeFileSync(join(project, '.npmrc'), 'allow-git=root\n');
      await shell(project, 'npm ci');
    }
    await expectToWork(project, join(project, 'node_modules/.bin/fencepost'));
    writeFileSync(join(project, 'program.mjs'), program);
    expect(await shell(project, 'node program.mjs')).toBe(programOutput);
    await shell(project, `node_modules/.bin/fencepost ${setUp}`);
  });

  test('it works with -g, also over an earlier installation', async () => {
    const project = createProject();
    const install = `npm install -g --prefix '${project}/global' ${source()}`;
    await shell(project, install);
    await shell(project, install);
    await expectToWork(project, join(project, 'global/bin/fencepost'));
  });
});

/** The settings are those that docs/reference/platforms.md asks for. */
const otherManagers = [
  {
    name: 'pnpm',
    from: 'pnpm@10.34.11',
    settings: 'pnpm-workspace.yaml',
    list: 'onlyBuiltDependencies',
  },
  { name: 'pnpm', from: 'pnpm@12.31.0', settings: 'pnpm-workspace.yaml', list: 'allowBuilds' },
  { name: 'yarn', from: 'yarn@1.22.22' },
  {
    name: 'yarn',
    from: '@yarnpkg/cli-dist@4.19.0',
    settings: '.yarnrc.yml',
    list: 'approvedGitRepositories',
  },
];

describe.each(otherManagers)('with $from', ({ name, from, settings, list }) => {
  let manager: string;
  let daemon: RunningProcess;
  let url: string;

  // Yarn 4 takes no `git+file:` URL.
  beforeAll(async () => {
    const tools = createProject();
    await shell(tools, `npm install ${from}`);
    const registry = (await shell(tools, 'npm config get registry 2> /dev/null')).trim();
    const variable = from.startsWith('yarn@') ? 'YARN_REGISTRY' : 'YARN_NPM_REGISTRY_SERVER';
    // With `CI`, these tools refuse to change a lock file.
    const env = `env -u CI ${variable}=${registry} PATH="${tools}/node_modules/.bin:$PATH"`;
    manager = `${env} HOME='${tools}' ${name}`;
    await shell(tools, `git clone -q --bare '${clone}' fencepost.git`);
    const port = await findFreePort();
    const flags = ['--listen=127.0.0.1', `--port=${port}`, '--export-all', `--base-path=${tools}`];
    const program = join((await shell(tools, 'git --exec-path')).trim(), 'git-daemon');
    daemon = new RunningProcess({ command: [program, '--verbose', ...flags] });
    await vi.waitUntil(() => daemon.output.includes('Ready'), { timeout: 30_000 });
    const commit = (await shell(clone, 'git rev-parse HEAD')).trim();
    url = `git://127.0.0.1:${port}/fencepost.git#${commit}`;
  });

  afterAll(() => daemon.end('SIGTERM'));

  async function expectToInstall(project: string, source: string): Promise<void> {
    // As in a Dockerfile. pnpm then omits the development dependencies of a git URL.
    await shell(project, `${manager} add 'fencepost@${source}'`, { NODE_ENV: 'production' });
    const isLinked = existsSync(join(project, 'node_modules'));
    const command = isLinked ? 'node_modules/.bin/fencepost' : `${manager} fencepost`;
    const fencepost = join(project, 'launcher');
    writeFileSync(fencepost, `#!/bin/sh\ncd '${project}' && exec ${command} "$@"`, { mode: 0o755 });
    await expectToWork(project, fencepost);
    await expectToKeepData(project, fencepost);
    writeFileSync(join(project, 'program.mjs'), program);
    const node = isLinked ? 'node' : `${manager} node`;
    expect(await shell(project, `${node} program.mjs`)).toBe(programOutput);
    await expectToSetUp(project, fencepost);
  }

  test('the archive works as a dependency', async () => {
    await expectToInstall(createProject(), `file:${archive()}`);
  });

  test.runIf(settings === '.yarnrc.yml')('the archive works in node_modules', async () => {
    const project = createProject();
    writeFileSync(join(project, '.yarnrc.yml'), 'nodeLinker: node-modules\n');
    await expectToInstall(project, `file:${archive()}`);
  });

  test('a git URL works as a dependency', async () => {
    const project = createProject();
    const entries = {
      onlyBuiltDependencies: [`fencepost@git+${url}`],
      allowBuilds: { [`fencepost@git+${url}`]: true },
      approvedGitRepositories: [url.replace(/#.*/, '')],
    };
    const allowed = Object.entries(entries).filter(([key]) => key === list);
    if (settings)
      writeFileSync(join(project, settings), JSON.stringify(Object.fromEntries(allowed)));
    await expectToInstall(project, url);
  });
});

test('a clone that cannot be built names the archive', async () => {
  const broken = createProject();
  await shell(clone, `cp -r bin package.json '${broken}'`);
  await shell(broken, 'mkdir -p src node_modules/typescript');
  await expect(shell(broken, 'npm run prepare')).rejects.toThrow(`fencepost-${version}.tgz`);
});

/** Runs a script in a network namespace that has only a loopback interface. */
function withoutNetwork(cwd: string, script: string): Promise<string> {
  writeFileSync(join(cwd, 'offline.sh'), `ip link set lo up\n${script}`);
  return shell(cwd, 'unshare --map-root-user --net sh -e offline.sh');
}

describe.runIf(process.platform === 'linux')('without a network, and with an empty cache', () => {
  const install = 'npm install -g --offline --cache empty --prefix global';

  test('the archive installs, also over itself, and serves a lock and the dashboard', async () => {
    const project = createProject();
    const paths = ['', 'metrics', 'packages/preact.js', 'packages/htm.js', 'packages/uplot.js'];
    const get = `for (const path of ${JSON.stringify(paths)}) {
      const response = await fetch('http://127.0.0.1:8379/' + path);
      console.log(response.status);
    }`;
    writeFileSync(join(project, 'get.mjs'), get);
    const script = `for time in 1 2; do ${install} '${archive()}' > install.log 2>&1; done
      global/bin/fencepost serve --data data --http-port 8379 > server.log 2>&1 &
      trap "kill $!; wait" EXIT
      until global/bin/fencepost call EXISTS a > /dev/null 2>&1; do kill -0 $!; done
      global/bin/fencepost call KLOCK a me 60000
      node get.mjs`;
    expect(await withoutNetwork(project, script)).toMatch(/\b\d{13,14}\n(200\n){5}$/);
  });

  test('an archive that lacks a dependency fails to install', async () => {
    const client = join(folder, `fencepost-client-${version}.tgz`);
    const installed = withoutNetwork(createProject(), `${install} '${client}'`);
    await expect(installed).rejects.toThrow('ENOTCACHED');
  });
});

/** Valid as JavaScript and as strict TypeScript. */
const program = `
import { FencepostClient, FencepostError, LockTimeoutError } from 'fencepost/client';
import { startServer } from 'fencepost/server';

async function main() {
  const server = await startServer();
  const locks = new FencepostClient({ nodes: server.nodes });
  const lock = await locks.acquire('a', { ttlMs: 60000 });
  const busy = await locks.acquire('a', { ttlMs: 60000, waitMs: 0 }).catch((failure) => failure);
  const refused = await startServer({ nodes: 0 }).catch((failure) => failure);
  console.log(lock.token > 0);
  console.log(busy instanceof LockTimeoutError, refused instanceof FencepostError);
  await locks.close();
  await server.stop();
}
main();
`;

const programOutput = 'true\ntrue true\n';

const twoTokens = /^(\d{13,14}\n){2}$/;

test('fencepost-client works with import and require, and installs no server', async () => {
  const project = createProject();
  await shell(project, `npm install '${join(folder, `fencepost-client-${version}.tgz`)}'`);
  expect(await shell(project, 'npm ls --all --parseable')).not.toMatch(/level|hono|pino/);
  const server = await startServer();
  try {
    const use = `new FencepostClient('redis://${server.host}:${server.port}')
      .using('a', { ttlMs: 60000 }, (lock) => console.log(lock.token));`;
    const name = "'fencepost-client'";
    writeFileSync(join(project, 'a.mjs'), `import { FencepostClient } from ${name};\n${use}`);
    writeFileSync(join(project, 'a.cjs'), `const { FencepostClient } = require(${name});\n${use}`);
    expect(await shell(project, 'node a.mjs && node a.cjs')).toMatch(twoTokens);
  } finally {
    await server.stop();
  }
});

describe('in a project with Jest and TypeScript 5', () => {
  let project: string;

  beforeAll(async () => {
    project = createProject();
    await shell(project, `npm install '${archive()}' jest@29 typescript@5.9 @types/node@26`);
  });

  test('the example in docs/use/local-server.md passes without configuration', async () => {
    const page = readFileSync(join(root, 'docs/use/local-server.md'), 'utf8');
    writeFileSync(join(project, 'lock.test.js'), /```js\n(.*?)```/s.exec(page)?.[1] ?? '');
    const output = await shell(project, 'node_modules/.bin/jest --no-color');
    expect(output).toMatch(/Tests: +1 passed, 1 total/);
    expect(output).not.toContain('did not exit');
  });

  test("the client accepts the project's own version of ioredis, and its options", async () => {
    await shell(project, 'npm install ioredis@5');
    const code = `import { FencepostClient } from 'fencepost/client';
      import { startServer } from 'fencepost/server';
      import { Redis, type RedisOptions } from 'ioredis';
      const server = await startServer();
      const options: RedisOptions = { host: server.host, port: server.port };
      const redis = new Redis(options);
      const clients = [new FencepostClient(options), new FencepostClient(redis)];
      for (const [at, client] of clients.entries()) {
        console.log((await client.acquire('{a}' + at, { ttlMs: 60000 })).token);
        await client.close();
      }
      redis.disconnect();
      await server.stop();`;
    writeFileSync(join(project, 'own.mts'), code);
    await shell(project, 'node_modules/.bin/tsc --strict --types node --module node16 own.mts');
    expect(await shell(project, 'node own.mjs')).toMatch(twoTokens);
  });

  test.each([
    ['commonjs', 'ts', '--module commonjs --target es2018'],
    ['node16 in a CommonJS file', 'ts', '--module node16'],
    ['node16 in an ES module', 'mts', '--module node16'],
    ['bundler', 'mts', '--module esnext --moduleResolution bundler --target es2022'],
  ])('a program compiles with %s, and runs', async (_, ending, options) => {
    writeFileSync(join(project, `program.${ending}`), program);
    await shell(
      project,
      `node_modules/.bin/tsc --strict --types node ${options} program.${ending}`,
    );
    expect(await shell(project, `node program.${ending.replace('ts', 'js')}`)).toBe(programOutput);
  });
});

test("the Dockerfile's steps work, and so does `npm ci --omit=dev`", async () => {
  const build = join(folder, 'image');
  mkdirSync(build);
  const [stage = ''] = readFileSync(join(root, 'deploy/Dockerfile'), 'utf8')
    .split('\nFROM ')
    .slice(1);
  for (const [, verb, words] of stage.matchAll(/^(COPY|RUN) (.*)$/gm)) {
    if (verb === 'RUN') await shell(build, String(words));
    else await shell(clone, `cp -r ${words?.replace(/\S+$/, `${build}/$&`)}`);
  }
  await shell(clone, `cp -r bin dashboard ${build}`);
  await expectToWork(build, join(build, 'bin/fencepost.js'));
  await shell(build, 'npm ci --omit=dev');
  await expectToWork(build, join(build, 'bin/fencepost.js'));
});
