import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { askOnce, type ServerAddress } from '../../harness/connection.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { runMain } from '../../harness/run-main.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { startServer } from '../../harness/server-process.ts';
import { temporaryFolder } from '../../store/temporary-folder.ts';

const command = 'fencepost cluster end-recovery';

async function lock(server: ServerAddress, key: string, ...more: string[]) {
  const words = ['KLOCK', key, `${key}-owner`, ...(more.length > 0 ? more : ['600000'])];
  const reply = await askOnce(server, words, 30_000);
  return typeof reply === 'number' ? 'granted' : `${reply}`.includes(command) ? 'refused' : reply;
}

async function serve(dataFolder: string, ...args: string[]) {
  const server = await startServer({ dataFolder, args });
  onTestFinished(async () => void (await server.stop()));
  return server;
}

function replaceWithCopy(folder: string): void {
  fs.renameSync(folder, `${folder}.old`);
  fs.cpSync(`${folder}.old`, folder, { recursive: true });
  fs.rmSync(`${folder}.old`, { recursive: true });
}

describe('a single server', () => {
  const original = fs.mkdtempSync(join(tmpdir(), 'fencepost-original-'));
  afterAll(() => fs.rmSync(original, { recursive: true }));
  beforeAll(async () => {
    const server = await startServer({ dataFolder: original, args: ['--partitions', '2'] });
    await lock(server, 'restored');
    await server.stop();
  });

  const copy = (folder: string) => fs.cpSync(original, folder, { recursive: true });
  const recoveries: Record<string, (folder: string) => unknown> = {
    'a restore': async (folder) => {
      expect((await runMain(['restore', original, '--data', folder])).stdout).toContain(command);
    },
    'a copy': copy,
    'repair --restored': async (folder) => {
      copy(folder);
      fs.rmSync(join(folder, 'original'));
      const { stdout } = await runMain(['repair', '--restored', '--data', folder]);
      expect(stdout).toContain(command);
    },
  };

  test.for(Object.keys(recoveries))('waits for the old holders after %s', async (name) => {
    const folder = temporaryFolder();
    await recoveries[name]?.(folder);
    const first = await serve(folder);
    // The two keys are in different partitions.
    expect([await lock(first, 'a'), await lock(first, 'b')]).toEqual(['refused', 'refused']);
    expect(await lock(first, 'short', '1')).toBe('refused');
    const extension = ['KEXTEND', 'restored', 'restored-owner', '600000'];
    expect(await askOnce(first, extension, 30_000)).toEqual(expect.any(Number));
    expect(first.output).toContain(command);
    await first.end('SIGKILL');

    const second = await serve(folder);
    const port = ['--port', `${second.port}`];
    expect(await lock(second, 'a')).toBe('refused');
    const status = await runMain(['cluster', 'status', ...port]);
    expect(status).toMatchObject({ code: 0, stdout: expect.stringContaining(command) });
    expect((await runMain(['cluster', 'end-recovery', ...port])).stdout).toMatch(/^ended/);
    expect([await lock(second, 'a'), await lock(second, 'b')]).toEqual(['granted', 'granted']);
    await second.end('SIGKILL');
    expect(await lock(await serve(folder), 'c')).toBe('granted');
  });

  test('grants a short lock after the first minute', {
    tags: 'nightly',
    timeout: 180_000,
  }, async () => {
    const folder = temporaryFolder();
    copy(folder);
    const startMs = performance.now();
    const server = await serve(folder);
    const request = ['KLOCK', 'short', 'owner', '300', 'WAIT', '120000'];
    expect(await askOnce(server, request, 150_000)).toEqual(expect.any(Number));
    expect(performance.now() - startMs).toBeGreaterThan(59_000);
    expect(await lock(server, 'long')).toBe('refused');
  });

  test('begins no period after an explicit --wait, or for --tokens-above', async () => {
    const folder = temporaryFolder();
    await runMain(['restore', original, '--data', folder, '--wait', '0']);
    expect(await lock(await serve(folder), 'a')).toBe('granted');
    expect(await lock(await serve(temporaryFolder(), '--tokens-above', '9'), 'a')).toBe('granted');
  });

  test('imports leases in the period', { tags: 'nightly' }, async () => {
    const [folder, source] = [temporaryFolder(), await startServer({ kind: 'redis' })];
    onTestFinished(async () => void (await source.stop()));
    await askOnce(source, ['SET', 'job', 'worker', 'NX', 'EX', '600'], 30_000);
    copy(folder);
    const server = await serve(folder);
    const from = `redis://127.0.0.1:${source.port}`;
    const result = await runMain(['import', from, '--match', 'job', '--port', `${server.port}`]);
    expect(result).toMatchObject({ code: 0 });
    expect(await askOnce(server, ['GET', 'job'], 30_000)).toBe('worker');
  });

  test('with a member file starts empty only as its refusal says, and only once', async () => {
    const [folder, member] = [
      `${temporaryFolder()}/it's data`,
      ['--member-file', temporaryFolder()],
    ];
    const loseFolder = async (server: { stop(): Promise<unknown> }) => {
      await server.stop();
      fs.rmSync(folder, { recursive: true });
      const refusal = await serve(folder, ...member).catch((failure) => failure.message);
      expect(fs.existsSync(folder)).toBe(false);
      return /run \\?"fencepost (repair .*?)\\?", and/.exec(refusal)?.[1] ?? refusal;
    };
    const printed = await loseFolder(await serve(folder, ...member));
    const line = `"${process.execPath}" "${fencepostCommand}" ${printed.replaceAll('\\\\', '\\')}`;
    const run = () => new RunningProcess({ command: ['sh', '-c', line], env: {} }).ended();
    expect(await run()).toMatchObject({ code: 0 });
    const server = await serve(folder, ...member);
    expect(await lock(server, 'a')).toBe('refused');
    expect((await run()).code).not.toBe(0);
    expect(await loseFolder(server)).toBe(printed);
  });

  test.for([[[]], [['data']], [['data', 'data/reports']]])(
    'creates no data in the default folder (existing: %j)',
    async ([folders = []]) => {
      const cwd = temporaryFolder();
      for (const name of ['', ...folders]) fs.mkdirSync(join(cwd, name));
      const line = `cd "${cwd}" && "${process.execPath}" "${fencepostCommand}" serve --port 1`;
      const server = new RunningProcess({ command: ['sh', '-c', line], env: {} });
      expect(await server.ended()).toMatchObject({ code: 64 });
      expect(server.output).toMatch(/--data.*"fencepost dev"/);
      expect(fs.readdirSync(cwd, { recursive: true })).toEqual(folders);
    },
  );
});

describe('a cluster', { tags: 'nightly' }, () => {
  let group: NodeGroup;
  beforeAll(async () => {
    group = await NodeGroup.start({ partitionCount: 2 });
  });
  afterAll(() => group.stop());

  /** Restarts the nodes together, and returns what each node then says about new locks. */
  async function restart(ids: readonly number[], change: (folder: string) => void, name: string) {
    await Promise.all(ids.map((id) => group.end(id, 'SIGTERM')));
    for (const id of ids) change(group.place(id).folder);
    await Promise.all(ids.map((id) => group.start(id)));
    return await outcomes(name);
  }

  async function outcomes(name: string) {
    await group.runClusterCommand(1, 'status', '--wait');
    const asked = group.ids.flatMap((id) =>
      ['a', 'b'].map((tag) => lock(group.place(id), `{${tag}}${name}${id}`)),
    );
    return [...new Set(await Promise.all(asked))];
  }

  test('begins no period after a restart, or if one folder after another is copied', async () => {
    expect(await restart(group.ids, () => undefined, 'restart')).toEqual(['granted']);
    for (const id of group.ids) {
      expect(await restart([id], replaceWithCopy, `copy-${id}`)).toEqual(['granted']);
    }
  });

  test.for([[[1, 2, 3]], [[1, 2]]])('waits if nodes %j start from copies', async ([ids = []]) => {
    expect(await restart(ids, replaceWithCopy, `${ids}`)).toEqual(['refused']);
    expect(await restart(group.ids, () => undefined, `${ids}`)).toEqual(['refused']);
    expect((await group.runClusterCommand(3, 'status')).stdout).toContain(command);
    await group.runClusterCommand(2, 'end-recovery');
    await group.runClusterCommand(1, 'transfer', 'all', '3');
    expect(await outcomes(`${ids}`)).toEqual(['granted']);
  });

  test('waits after --start-over, although only one node was told', async () => {
    await Promise.all(group.ids.map((id) => group.end(id, 'SIGKILL')));
    for (const id of group.ids) fs.rmSync(group.place(id).folder, { recursive: true });
    const starts = Promise.all(group.ids.map((id) => group.start(id)));
    const { stdout } = await eventually('the cluster exists', 60_000, async () => {
      const port = ['--port', `${group.portOf(3)}`];
      const result = await runMain(['cluster', 'init', '--start-over', ...port]);
      return result.code === 0 ? result : undefined;
    });
    await starts;
    expect([stdout.includes(command), await outcomes('over')]).toEqual([true, ['refused']]);
  });
});
