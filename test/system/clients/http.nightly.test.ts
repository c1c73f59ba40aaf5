import { rm } from 'node:fs/promises';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { HttpServer } from '../../http/http-client.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ args: ['--http-port=-1'] });
});

afterAll(async () => {
  await group?.stop();
});

const nodeAt = (id: number) => new HttpServer(group.server(id), group.place(id).port + 1000);

test('a lock taken over HTTP on one node is seen and released on the others', async () => {
  const lock = { owner: 'ann', ttlMs: 60_000 };
  const taken = await nodeAt(1).ask('PUT', '/v1/locks/a', { body: lock });
  expect(taken.status).toBe(201);
  const seen = await nodeAt(2).ask('GET', '/v1/locks/a');
  expect(seen).toMatchObject({ status: 200, headers: { etag: taken.headers.etag } });
  const body = { ...lock, owner: 'bob', waitMs: 60_000 };
  const waiting = nodeAt(3).ask('PUT', '/v1/locks/a', { body });
  const headers = { 'if-match': String(taken.headers.etag) };
  const released = await nodeAt(2).ask('DELETE', '/v1/locks/a?owner=ann', { headers });
  expect(released.status).toBe(204);
  expect((await waiting).status).toBe(201);
  const { body: cluster } = await nodeAt(2).ask('GET', '/v1/cluster');
  expect(cluster).toMatchObject({ node: 2, state: 'ok', nodes: [{ id: 1 }, { id: 2 }, { id: 3 }] });
});

test('Kahuna requests and event streams recover from the loss of a leader', async () => {
  const lock = { owner: btoa('ann'), expiresMs: 600_000 };
  const [, leader = 1] = await group.leaders();
  const other = nodeAt((leader % 3) + 1);
  const typeOf = async (action: string, resource: string): Promise<unknown> => {
    const { body } = await other.ask('POST', `/v1/locks/${action}`, {
      body: { ...lock, resource },
    });
    return Reflect.get(Object(body), 'type');
  };
  // Enough names that some are in a partition of the leader.
  const names = Array.from({ length: 20 }, (_, at) => `kahuna:${at}`);
  for (const name of names) expect(await typeOf('try-lock', name)).toBe(0);
  const lastId = /^id: (.+)$/m.exec(await readUntil(nodeAt(leader), {}, '\n\n'))?.[1] ?? '';

  group.server(leader).signal('SIGSTOP');
  const unlocked = names.map(async (name) => {
    let type: unknown = 101;
    while (type === 101) type = await typeOf('try-unlock', name);
    return type;
  });
  await Promise.race(unlocked);
  await group.end(leader, 'SIGKILL');
  for (const type of await Promise.all(unlocked)) expect([3, 102]).toContain(type);
  await group.start(leader);
  await untilReady(leader);
  for (const node of [other, nodeAt(leader)]) {
    const received = await readUntil(node, { 'last-event-id': lastId }, 'data: ');
    expect(received).toContain('event: missed');
  }
});

async function readUntil(node: HttpServer, headers: Record<string, string>, end: string) {
  const { body } = await fetch(`${node.url}/v1/events`, { headers });
  let received = '';
  for await (const chunk of body ?? []) {
    received += Buffer.from(chunk).toString();
    if (received.includes(end)) break;
  }
  return received;
}

/** Waits until the node is ready. Returns what it has reported before. */
async function untilReady(id: number): Promise<string> {
  const reports = new Set<string>();
  await eventually(`node ${id} is ready`, 20_000, async () => {
    const { status, body } = await nodeAt(id).ask('GET', '/readyz');
    if (status === 200) return true;
    reports.add(String(body));
    return undefined;
  });
  return [...reports].join('\n');
}

test('a node that has lost its data is not ready until it votes again', async () => {
  await group.end(3, 'SIGKILL');
  await rm(group.place(3).folder, { recursive: true });
  await group.start(3);
  expect(await untilReady(3)).toMatch(/^\[-\]replicas failed: this node/m);
  const { code, stdout } = await group.runClusterCommand(1, 'status');
  expect(code, stdout).toBe(0);
});

test('a node that was added as a learner becomes ready', async () => {
  const { peerPort } = await group.addPlace(4);
  const started = group.start(4, group.joiningFlags(4));
  const added = await group.runClusterCommand(1, 'add', '4', `127.0.0.1:${peerPort}`);
  expect(added.code, added.stderr).toBe(0);
  await started;
  await untilReady(4);
});
