import { once } from 'node:events';
import fs from 'node:fs';
import https from 'node:https';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { beforeAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { exitCodes } from '../../../src/cli/exit-codes.ts';
import { applyFolder } from '../../../src/cli/setup/apply.ts';
import { withDraft } from '../../../src/cli/setup/draft.ts';
import { addToHistory } from '../../../src/cli/setup/history.ts';
import { type Plan, planFile } from '../../../src/cli/setup/restore-checks.ts';
import { setUp } from '../../../src/cli/setup/setup.ts';
import type { RestoreCheck } from '../../../src/cli/setup/setup-command.ts';
import { type NodeView, survey, withNode } from '../../../src/cli/setup/survey.ts';
import type { Target } from '../../../src/cli/setup/target.ts';
import type { Connection } from '../../../src/client/connection/connection.ts';
import { publicClusterId } from '../../../src/cluster/cluster-identity.ts';
import { withStore } from '../../../src/recovery/restore.ts';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { startServer } from '../../harness/server-process.ts';
import { temporaryFolder } from '../../store/temporary-folder.ts';

/*
 * The decisions of `cluster apply` and of a restore, for given replies of the nodes. The tests in
 * `test/system/guides/production*` run both on real nodes.
 */

vi.mock('../../../src/cli/setup/survey.ts');
vi.mock('node:timers/promises', () => ({ setTimeout: async () => undefined }));

const clusterId = 'c'.repeat(32);
const cluster = publicClusterId(clusterId);
const healthy = {
  kinds: ['report', 'report', 'report'] as NodeView['kind'][],
  clusters: [cluster, cluster, cluster],
  hosts: ['127.0.0.1', '127.0.0.2', '127.0.0.3'],
  extraUsers: [] as string[],
  hasLeader: true,
};
const send = vi.fn<(words: readonly string[]) => unknown>();
let nodes = healthy;
let [original, identity, folder, output] = ['', '', '', ''];

function viewsOf({ members, settings, fingerprint, current }: Target): readonly NodeView[] {
  const listed = nodes.hosts.map((host, at) => ({ id: `${at + 1}`, peer: `${host}:17379` }));
  const common = { state: 'ok', nodes: listed, partitions: [], differingSettings: [] };
  const users = nodes.hasLeader ? [...current.users.flat(), ...nodes.extraUsers] : undefined;
  return members.map((member, at) => {
    const kind = nodes.kinds[at] ?? 'failed';
    if (kind !== 'report') return { kind, member, reason: kind };
    const status = { ...common, cluster: nodes.clusters[at] ?? '', node: `${member.id}` };
    return { kind, member, status, settings, fingerprint, checksum: undefined, users };
  });
}

beforeAll(async () => {
  original = fs.mkdtempSync(join(tmpdir(), 'fencepost-setup-'));
  const data = join(original, 'data');
  const create = { clusterId, nodeId: 1 };
  await withStore({ folder: data, create, ballastBytes: 0 }, async () => undefined);
  identity = `identity ${fs.readFileSync(join(data, 'identity'), 'base64')}\n`;
  fs.rmSync(data, { recursive: true });
  fs.writeFileSync(join(original, `fencepost-${fencepostVersion}.tgz`), 'archive');
  await setUp(original, healthy.hosts, {});
  return () => fs.rmSync(original, { recursive: true });
});

beforeEach(() => {
  folder = temporaryFolder();
  fs.cpSync(original, folder, { recursive: true });
  nodes = structuredClone(healthy);
  output = '';
  send.mockReset();
  vi.mocked(survey).mockImplementation(async (target) => viewsOf(target));
  vi.mocked(withNode).mockImplementation(async (_target, _node, use) =>
    use({ send } as unknown as Connection),
  );
  for (const stream of [process.stdout, process.stderr]) {
    vi.spyOn(stream, 'write').mockImplementation((text) => {
      output += text;
      return true;
    });
  }
  return () => void vi.restoreAllMocks();
});

describe('cluster apply', () => {
  const apply = (flags = {}) => applyFolder(folder, { wait: 0, ...flags });
  const sent = () => send.mock.calls.map(([words]) => words.join(' '));

  test('deletes a user that the folder never had only with --overwrite', async () => {
    nodes.extraUsers.push('user guest on');
    send.mockImplementation(() => nodes.extraUsers.pop());
    expect(await apply()).toBe(exitCodes.failed);
    expect(await apply({ overwrite: true, dryRun: true })).toBe(exitCodes.done);
    expect(await apply({ overwrite: true, addresses: true })).toBe(exitCodes.done);
    expect(sent()).toEqual([]);
    expect(await apply({ overwrite: true })).toBe(exitCodes.done);
    expect(sent()).toEqual(['ACL DELUSER guest']);
  });

  test.each([
    ['the change has not lasted', () => 1],
    ['NOPERM', () => Promise.reject(new Error('NOPERM'))],
  ])('fails with "%s" if the user is still there', async (reason, reply) => {
    nodes.extraUsers.push('user guest on');
    send.mockImplementation(reply);
    expect(await apply({ overwrite: true })).toBe(exitCodes.failed);
    expect(output).toContain(`can't delete user 'guest': ${reason}`);
    expect(sent()).toHaveLength(1);
  });

  test('removes a former node only while all remaining ones are running', async () => {
    nodes.hosts.push('127.0.0.4');
    const peers = nodes.hosts.map((host, at) => `${at + 1}=${host}:17379`).join();
    await withDraft(folder, (draft) => addToHistory(draft, { peers: [peers] }));
    send.mockImplementation(() => nodes.hosts.pop());
    nodes.kinds[2] = 'failed';
    expect([await apply(), sent()]).toEqual([exitCodes.failed, []]);
    nodes.kinds[2] = 'report';
    expect([await apply(), sent()]).toEqual([exitCodes.done, ['FENCEPOST REMOVE 4']]);
  });

  test('changes nothing if the nodes belong to different clusters', async () => {
    nodes.extraUsers.push('user guest on');
    nodes.clusters[2] = 'other';
    await expect(apply({ overwrite: true })).rejects.toThrow(/different clusters/);
    expect(sent()).toEqual([]);
  });

  test.each([
    ['no-cluster', exitCodes.done],
    ['failed', exitCodes.done],
    ['rejected', exitCodes.failed],
    ['report', exitCodes.failed],
  ] as const)('fails without a leader (%s), and --addresses exits with %i', async (kind, code) => {
    nodes.hasLeader = false;
    nodes.kinds.fill(kind);
    nodes.hosts[2] = '127.0.0.9';
    expect([await apply(), await apply({ addresses: true })]).toEqual([exitCodes.failed, code]);
    expect(sent()).toEqual([]);
  });
});

describe('a restore', () => {
  const check = (restoreCheck: RestoreCheck) => setUp(folder, [], { restoreCheck });

  function writeJob(changes: Partial<Plan>, state = identity): Promise<void> {
    const members = [{ id: 1, host: '127.0.0.1' }];
    const lost = healthy.hosts.slice(1).map((host) => ({ host, port: 7379 }));
    const plan: Plan = { backup: { cluster, description: '' }, working: [], members, lost };
    return withDraft(folder, (draft) => {
      draft.write(planFile, JSON.stringify({ ...plan, ...changes }));
      draft.write('restore-job/plan.env', '');
      draft.write('restore-job/1.state', state);
    });
  }

  function type(text: string, isTTY = true): void {
    const input = Object.assign(Readable.from([text]), { isTTY });
    vi.spyOn(process, 'stdin', 'get').mockReturnValue(input as unknown as typeof process.stdin);
  }

  test('stops while the port of a lost machine is open', async () => {
    const address = { host: '127.0.0.1', port: await findFreePort() };
    await writeJob({ lost: [address] });
    const server = createServer((socket) => socket.destroy()).listen(address);
    await once(server, 'listening');
    await expect(check('lost')).rejects.toThrow(/an old node is still running/);
    await once(server.close(), 'close');
    expect(await check('lost')).toBe('');
  });

  test('stops if the cluster has recovered, which takes a successful read', async () => {
    await writeJob({});
    await expect(check('data')).rejects.toThrow(/this restore is outdated/);
    send.mockRejectedValue(new Error('CLUSTERDOWN'));
    expect(await check('data')).toBe('');
  });

  test.each([
    ['the backup is from another cluster', 'other', ''],
    ['node 1 is serving', cluster, 'ready\n'],
  ])('asks at a terminal if %s, and a script needs --yes', async (warning, origin, state) => {
    nodes.kinds.fill('rejected');
    await writeJob({ backup: { cluster: origin, description: '' } }, identity + state);
    type('replace\n', false);
    await expect(check('data')).rejects.toThrow('run restore.sh with --yes');
    expect(await check('data-with-yes')).toBe('');
    expect(output).toContain(`warning: ${warning}`);
    for (const answer of ['yes\n', '']) {
      type(answer);
      await expect(check('data')).rejects.toThrow(/cancelled/);
    }
    type('replace\n');
    expect(await check('data')).toBe('');
  });

  test('continues with warnings if the login is lost and the data is unreadable', async () => {
    await writeJob({}, 'identity AAAA\n');
    for (const name of ['admin.password', 'history.json']) fs.rmSync(join(folder, name));
    await check('data');
    expect(output).toMatch(/node 1 is unreadable.*can't ask whether /s);
  });

  describe('with machines that the operator has removed from "lost"', () => {
    // The question for the HTTP port must reach no real server.
    beforeEach(() => {
      vi.spyOn(https, 'get').mockImplementation(() => {
        throw new Error('ECONNREFUSED');
      });
    });

    const kind = () => fs.readFileSync(join(folder, 'restore-job/kind'), 'utf8');

    function serve(...members: string[]): void {
      const lines = members.flatMap((each) => {
        const [id, host] = each.split('=');
        return [`node${id}`, `peer=${host}:17379`];
      });
      send.mockResolvedValue(['cluster', cluster, 'nodes', lines]);
    }

    test.each([
      ['by its address, although it is empty', '1=127.0.0.1', false],
      ['by its data, although it has another name', '1=a.example', true],
    ])('recognizes a member of the working cluster %s', async (_, member, hasData) => {
      serve(member, '2=127.0.0.2', '3=127.0.0.3');
      await writeJob({ working: [cluster], lost: [] }, hasData ? identity : '');
      await expect(check('data')).rejects.toThrow('127.0.0.1 is a member of cluster');
    });

    test('is a drill on a retired machine, but only while they have a majority', async () => {
      serve('2=127.0.0.2', '3=127.0.0.3');
      await writeJob({ working: [cluster], lost: [] });
      await check('data');
      expect(kind()).toBe('drill\n');
      send.mockRejectedValue(new Error('CLUSTERDOWN'));
      await check('data');
      expect(kind()).toBe('replacement\n');
    });
  });

  test('onto other machines names the next step for a replacement and for a drill', async () => {
    const server = await startServer();
    onTestFinished(async () => void (await server.stop()));
    const restore = join(folder, 'locks.backup');
    await runFencepost(['backup', restore, '--port', String(server.port)]);
    const text = await setUp(folder, ['1=127.0.0.9'], { restore, wait: 0 });
    expect(text).toContain('If this restore replaces them, keep them off the network');
    expect(text).toContain(
      `drill, leave them running, and first change "lost" to [] in ${planFile}`,
    );
    expect(JSON.parse(fs.readFileSync(join(folder, planFile), 'utf8')).lost).not.toEqual([]);
  });

  test('no longer runs after another setup', async () => {
    await writeJob({});
    await setUp(folder, [], {});
    expect(output).toContain('discarding an unfinished restore');
    await expect(check('data')).rejects.toThrow(/missing or damaged/);
  });
});
