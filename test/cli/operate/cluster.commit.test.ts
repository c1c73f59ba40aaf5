import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { main } from '../../../src/cli/main.ts';
import type { ClusterView } from '../../../src/commands/server/cluster-view.ts';
import { error, OK, type Reply } from '../../../src/resp/reply.ts';
import {
  ClusterServer,
  clusterId,
  groupsOf,
  nodeOf,
  viewOf,
} from '../../commands/server/cluster-server.ts';
import { findFreePort } from '../../harness/free-port.ts';

let listening: Server | undefined;

afterEach(async () => {
  vi.restoreAllMocks();
  if (listening === undefined) return;
  listening.close();
  await once(listening, 'close');
  listening = undefined;
});

interface Ran {
  readonly code: number;
  readonly text: string;
  readonly errors: string;
}

/**
 * Runs `fencepost cluster` against a fake server with this view of the cluster. The server replies
 * to each change with `reply`.
 */
async function run(
  args: readonly string[],
  view: ClusterView | undefined,
  reply: Reply = OK,
): Promise<Ran & { readonly asked: ClusterServer['asked'] }> {
  const server = new ClusterServer(view);
  server.answer = reply;
  listening = createServer((socket) => {
    server.accept(socket);
  }).listen(0, '127.0.0.1');
  await once(listening, 'listening');
  const address = listening.address();
  const port = typeof address === 'object' && address !== null ? address.port : 0;
  return { ...(await fencepost('cluster', ...args, '--port', String(port))), asked: server.asked };
}

async function fencepost(...args: readonly string[]): Promise<Ran> {
  let text = '';
  let errors = '';
  vi.spyOn(process.stdout, 'write').mockImplementation((chunk) => {
    text += String(chunk);
    return true;
  });
  vi.spyOn(process.stderr, 'write').mockImplementation((chunk) => {
    errors += String(chunk);
    return true;
  });
  // Prevent each call of `main` from adding more error listeners.
  vi.spyOn(process.stdout, 'on').mockReturnThis();
  vi.spyOn(process.stderr, 'on').mockReturnThis();
  const code = await main(args);
  vi.restoreAllMocks();
  return { code, text, errors };
}

describe('fencepost cluster status', () => {
  test('shows nodes and partitions as tables', async () => {
    const nodes = [
      nodeOf(1),
      nodeOf(2, { state: 'down', version: undefined }),
      nodeOf(12, { role: 'learner', clientHost: '', clientPort: 0 }),
    ];
    const groups = groupsOf([1, 2, 2], { voters: [1, 2], learners: [12], outgoing: [1, 2, 3] });
    const { code, text } = await run(['status'], viewOf(groups, { nodes, self: 2 }));
    const voters = '1/2, learning 12, changing from 1/2/3';
    expect(text).toBe(
      [
        `cluster ${clusterId}: ok, as seen by node 2`,
        '',
        'NODE  PEERS AT         CLIENTS AT     STATE  ROLE     LEADS  VERSION',
        '1     10.0.0.1:17379   10.0.0.1:7001  up     voter    1      1.2.3',
        '2     10.0.0.2:17379   10.0.0.2:7002  down   voter    2      unknown',
        '12    10.0.0.12:17379  -              up     learner  0      1.2.3',
        '',
        'PARTITION  SLOTS       LEADER  TERM  COMMIT  APPLIED  VOTERS',
        `0          -           1       5     100     99       ${voters}`,
        `1          0-8191      2       6     101     100      ${voters}`,
        `2          8192-16383  2       7     102     101      ${voters}`,
        '',
      ].join('\n'),
    );
    expect(code).toBe(0);
  });

  test.each([
    ['ok', 0, groupsOf([1, 2])],
    ['no leader', 2, groupsOf([0, 0])],
    ['no leader for users, scripts and members', 2, groupsOf([0, 2])],
    ['degraded: node 1 has no data yet', 3, groupsOf([2, 2], { voters: [] })],
  ])("doesn't mention the only partition in a terminal: %s", async (state, exitCode, groups) => {
    const { isTTY } = process.stdout;
    process.stdout.isTTY = true;
    onTestFinished(() => void Object.assign(process.stdout, { isTTY }));
    const blockingReasons = () => ['node 4 is unreachable'];
    const { code, text } = await run(['status'], { ...viewOf(groups), blockingReasons });
    expect(text).toContain(`: ${state}, as seen by node 1\n`);
    expect(text).toMatch(
      /\nLEADER +TERM.*\n(2|none) +6 .*\n\nwarning: the cluster can't change.*\n$/,
    );
    expect(text).not.toMatch(/partition/i);
    expect(code).toBe(exitCode);
  });

  test('with --json, prints all that the tables show, and keeps the exit code', async () => {
    const nodes = [
      nodeOf(1, { settings: new Map([['max-ttl', '60']]) }),
      nodeOf(2, { settings: new Map([['max-ttl', '0']]), requestedRole: 'removed' }),
      nodeOf(3, { state: 'down', version: undefined }),
    ];
    const groups = groupsOf([1, 0], { voters: [1, 2], learners: [3] });
    const view = { ...viewOf(groups, { nodes }), blockingReasons: () => ['node 3 is down'] };
    const { code, text } = await run(['status', '--json'], view);
    expect(text).toMatch(/^[^\n]+\n$/);
    expect(JSON.parse(text)).toMatchObject({
      cluster: clusterId,
      node: 1,
      state: 'no leader',
      nodes: [
        { id: 1, peerAddress: '10.0.0.1:17379', leads: 1, version: '1.2.3', wantedRole: null },
        { id: 2, clientAddress: '10.0.0.2:7002', role: 'voter', wantedRole: 'removed' },
        { id: 3, state: 'down', version: null },
      ],
      partitions: [
        { id: 0, firstSlot: null, leader: 1, term: 5, commit: 100, applied: 99, lag: 2 },
        { firstSlot: 0, lastSlot: 16383, leader: null, voters: [1, 2], waiting: 'node 3 is down' },
      ],
      differingSettings: [{ name: 'max-ttl', values: '"60" on node 1, "0" on node 2' }],
    });
    expect(code).toBe(2);
  });

  test('shows pending changes', async () => {
    const nodes = [
      nodeOf(1),
      nodeOf(2, { role: 'mixed', requestedRole: 'voter' }),
      nodeOf(3, { requestedRole: 'removed' }),
    ];
    const { text } = await run(['status'], viewOf(groupsOf([1, 1]), { nodes }));
    expect(text).toMatch(/^1 .* up +voter +2 +1.2.3$/m);
    expect(text).toMatch(/^1 +0-16383 +1 /m);
    expect(text).toMatch(/^2 .* up +mixed, to become a voter +0 +1.2.3$/m);
    expect(text).toMatch(/^3 .* up +voter, to be removed +0 +1.2.3$/m);
  });

  test("shows why a partition can't change its members yet", async () => {
    const waiting = ['node 3 lost its data', 'node 4 is unreachable'];
    const reasonsToWait = (partition: number) => (partition === 1 ? waiting : []);
    const { text } = await run(['status'], {
      ...viewOf(groupsOf([1, 1, 1])),
      blockingReasons: reasonsToWait,
    });
    const reason = 'node 3 lost its data and node 4 is unreachable';
    expect(text).toContain(`\nwarning: partition 1 can't change its members yet: ${reason}\n`);
    expect(text).not.toContain('partition 0 can');
  });

  test('shows last errors and differing users files, without changing the exit code', async () => {
    const nodes = [
      nodeOf(1, { usersFile: 'differs' }),
      nodeOf(2, { usersFile: 'unreadable' }),
      nodeOf(4, { role: 'learner', state: 'down', lastError: 'a=b, c' }),
    ];
    const view = viewOf(groupsOf([1, 1]), { nodes });
    const { code, text } = await run(['status'], view);
    const json = JSON.parse((await run(['status', '--json'], view)).text);
    expect(json.usersWarning).toMatch(
      /node 1 differs.* node 2 is unreadable.* ACL LOAD .*#change-the-users$/,
    );
    expect(text).toContain(`\nwarning: ${json.usersWarning}\n`);
    expect(text).toContain('\nlast error with node 4: a=b; c\n');
    expect([code, json.nodes[2].lastError]).toEqual([0, 'a=b; c']);
  });

  test('warns of an overload, without changing the exit code', async () => {
    const view = viewOf(groupsOf([1, 1]), {
      nodes: [nodeOf(1), nodeOf(2, { overloadMs: 19_000 })],
    });
    const { code, text } = await run(['status'], view);
    const { overloadWarning } = JSON.parse((await run(['status', '--json'], view)).text);
    expect(overloadWarning).toMatch(/^node 2 is overloaded: a request has waited 19s/);
    expect([code, text]).toEqual([0, expect.stringContaining(`warning: ${overloadWarning}`)]);
  });

  test('returns exit code 3 while new TLS connections fail', async () => {
    const nodes = [nodeOf(1), nodeOf(2, { tlsFailures: new Map([[3, 'expired']]) }), nodeOf(3)];
    const { code, text } = await run(['status'], viewOf(groupsOf([1, 1]), { nodes }));
    expect(text).toContain('degraded: new TLS connections fail from node 2 to 3 (expired), as');
    expect(code).toBe(3);
  });

  test('returns exit code 2 while a partition has no leader', async () => {
    const { code, text } = await run(['status'], viewOf(groupsOf([1, 0, 1])));
    expect(text).toContain('1 of 3 partitions have no leader, as seen by node 1\n');
    expect(text).toMatch(/^1 +0-8191 +none /m);
    expect(code).toBe(2);
  });

  test('returns exit code 3 while a voter of any partition is unreachable', async () => {
    const [first, ...others] = groupsOf([1, 1, 1], { unreachable: [3] });
    const groups = first === undefined ? [] : [{ ...first, unreachable: [] }, ...others];
    const { code, text } = await run(['status'], viewOf(groups));
    expect(text).toContain('degraded: 2 of 3 voters reachable, as seen by node 1\n');
    expect(code).toBe(3);
  });

  test('returns exit code 3 until every node that is to vote does so', async () => {
    const nodes = [
      nodeOf(1),
      nodeOf(2, { role: 'mixed', requestedRole: 'voter' }),
      nodeOf(3, { role: 'learner', requestedRole: 'voter' }),
      nodeOf(4, { role: 'learner' }),
    ];
    const { code, text } = await run(['status'], viewOf(groupsOf([1, 1]), { nodes }));
    expect(text).toContain('degraded: waiting for node 2 and node 3 to vote, as seen by node 1\n');
    expect(code).toBe(3);
  });

  test('returns exit code 3 on a node that knows the leaders but has no data yet', async () => {
    const { code, text } = await run(['status'], viewOf(groupsOf([2, 2, 2], { voters: [] })));
    expect(text).toContain('degraded: node 1 has no data yet in 3 of 3 partitions');
    expect(code).toBe(3);
  });

  test("shows a node that isn't part of a cluster", async () => {
    const { code, text } = await run(['status'], undefined);
    expect(text).toMatch(/^no cluster: ok, as seen by node 1\n/);
    expect(code).toBe(0);
  });
});

describe('fencepost cluster status --wait', () => {
  test('says why it waits, and prints only the last status', async () => {
    const leaderless = viewOf(groupsOf([0, 0]));
    const views = [leaderless, leaderless, viewOf(groupsOf([1, 1]))];
    listening = createServer((socket) => void new ClusterServer(views.shift()).accept(socket));
    await once(listening.listen(0, '127.0.0.1'), 'listening');
    const port = String((listening.address() as AddressInfo).port);
    const { code, text, errors } = await fencepost('cluster', 'status', '--wait', '--port', port);
    expect(errors).toBe('fencepost: waiting: no leader\n');
    expect(text.match(/\w+, as seen/g)).toEqual(['ok, as seen']);
    expect(code).toBe(0);
  });

  test('returns the usual exit codes when the time runs out', async () => {
    const wait = ['status', '--json', '--wait', '1ms'];
    const { code, text } = await run(wait, viewOf(groupsOf([0, 0])));
    expect([code, JSON.parse(text).state]).toEqual([2, 'no leader']);
    expect(await fencepost('cluster', ...wait, '--port', `${await findFreePort()}`)).toMatchObject({
      code: 69,
      errors: expect.stringMatching(/stopped waiting after 1ms: no reply from/),
    });
  });

  test('fails at once if the login is rejected', async () => {
    const args = ['status', '--wait', '--user', 'unknown'];
    const { code, errors } = await run(args, viewOf(groupsOf([1, 1])));
    expect([code, errors]).toEqual([1, expect.stringMatching(/^fencepost: WRONGPASS/)]);
  });
});

describe('fencepost cluster changes', () => {
  test.for([
    [['add', '4', '10.0.0.4:17379'], 'node 4 is a member of the cluster; a new node votes'],
    [['promote', '2'], 'node 2 is a voter'],
    [['remove', '3'], 'node 3 is not a member of the cluster'],
    [['transfer', '1', '2'], 'node 2 leads partition 1'],
    [['transfer', 'ALL', '2'], 'node 2 is the leader'],
  ] as const)('%o reports success', async ([args, told]) => {
    const { code, text, asked } = await run(args, viewOf(groupsOf([1, 1])));
    expect(text).toContain(told);
    expect(asked.map(({ request }) => request.kind)).toEqual([args[0]]);
    expect(code).toBe(0);
  });

  test('prints error replies to standard error and returns exit code 1', async () => {
    const refusal = error('ERR the majority of partition 1 does not answer');
    expect(await run(['remove', '3'], viewOf(groupsOf([1, 1])), refusal)).toMatchObject({
      code: 1,
      text: '',
      errors: 'fencepost: ERR the majority of partition 1 does not answer\n',
    });
  });

  test('prints an error and returns exit code 69 if there is no reply', async () => {
    // No process listens on port 1 of the loopback interface.
    const { code, text, errors } = await fencepost('cluster', 'promote', '2', '--port', '1');
    expect(errors).toMatch(/^fencepost: no reply from 127\.0\.0\.1:1: [^\n]+\n$/);
    expect([code, text]).toEqual([69, '']);
  });

  test('reports a missing argument without sending a request', async () => {
    const { code, errors } = await fencepost('cluster', 'add', '4');
    expect(errors).toBe("fencepost: missing required argument 'host:port'\n");
    expect(code).toBe(64);
  });

  test('reads the password from a file', async () => {
    const folder = await mkdtemp(join(tmpdir(), 'fencepost-cluster-'));
    const file = join(folder, 'password');
    await writeFile(file, 'wrong\n');
    const view = viewOf(groupsOf([1, 1]));
    const { code, errors } = await run(['promote', '2', '--requirepass-file', file], view);
    await rm(folder, { recursive: true, force: true });
    expect(errors).toMatch(
      /^fencepost: ERR AUTH <password> called without any password configured/,
    );
    expect(code).toBe(1);
  });
});
