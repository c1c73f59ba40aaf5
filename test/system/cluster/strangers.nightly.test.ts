import { once } from 'node:events';
import { connect } from 'node:net';
import { afterAll, test as anywhere, beforeAll, expect } from 'vitest';
import { encodeGreeting } from '../../../src/transport/handshake.ts';
import { frameOf } from '../../../src/transport/peer-connection.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { patientUnlessTimed } from '../../harness/real-time.ts';
import { watchConnections } from '../../harness/socket-owner.ts';
import { Stranger } from '../../transport/stranger.ts';
import { MixedLoad } from '../mixed-load.ts';

/** The tests watch the nodes' links through `/proc`. */
const test = anywhere.runIf(process.platform === 'linux');

let group: NodeGroup;
let load: MixedLoad;

beforeAll(async () => {
  group = await NodeGroup.start({ env: patientUnlessTimed });
  await group.untilSpread();
  load = await MixedLoad.start(group, [1, 2, 3]);
});

afterAll(async () => {
  await load.stop();
  await group.stop();
});

/** Calls `use`, and checks that clients aren't affected and no elections happen. */
async function undisturbed(use: () => Promise<void>): Promise<void> {
  const termsBefore = (await group.replicas(1)).map(({ term }) => term);
  const countLostLinks = watchLinks(group.ids);
  await use();
  await load.progress();
  expect((await group.replicas(1)).map(({ term }) => term)).toEqual(termsBefore);
  expect(countLostLinks()).toBe(0);
}

/** The log would hide a lost link, because it suppresses repeated lines. */
function watchLinks(ids: readonly number[]): () => number {
  const ports = group.ids.map((id) => group.place(id).peerPort);
  const counters = ids.map((id) => watchConnections(group.server(id).pid, ports));
  return () => counters.reduce((sum, count) => sum + count(), 0);
}

async function dial(id: number): Promise<Stranger> {
  return await Stranger.connect({ host: '127.0.0.1', port: group.place(id).peerPort });
}

async function logged(id: number, line: RegExp): Promise<void> {
  await eventually(`node ${id} logs ${line}`, 30_000, () =>
    line.test(group.server(id).output) ? true : undefined,
  );
}

test.each([
  ['garbage', Buffer.from('ffffffffff00112233445566778899aabbccddeeff', 'hex')],
  ['a command', '*1\r\n$4\r\nPING\r\n'],
  ['an inline command', 'SET lock:1 stolen\r\n'],
  ['an HTTP request', 'GET / HTTP/1.1\r\nHost: fencepost\r\n\r\n'],
])('the peer port closes a connection that sends %s, without a reply', async (_name, bytes) => {
  await undisturbed(async () => {
    const stranger = await dial(1);
    stranger.write(bytes);
    await stranger.ended();
    expect(stranger.receivedBytes).toBe(0);
    await logged(1, /warn +closed a connection to the peer port: no valid handshake/);
  });
});

test('a peer with an unsupported protocol version is rejected and logged', async () => {
  await undisturbed(async () => {
    const stranger = await dial(2);
    stranger.write(frameOf(encodeGreeting({ oldest: 99, current: 99 }, Buffer.alloc(32, 'n')), 0));
    await stranger.ended();
    await logged(2, /warn +refused a peer: protocol-version .*the other node 99/);
  });
});

test('a peer with the wrong secret is rejected and logged', async () => {
  await undisturbed(async () => {
    const address = { host: '127.0.0.1', port: group.place(3).peerPort };
    await expect(Stranger.linked(address, 2)).rejects.toThrow('refused');
    await logged(3, /warn +refused a peer: secret /);
  });
});

test('the client port rejects the peer protocol', async () => {
  const socket = connect({ host: '127.0.0.1', port: group.place(1).port });
  await once(socket, 'connect');
  let reply = '';
  socket.on('data', (chunk: Buffer) => {
    reply += chunk.toString('latin1');
  });
  socket.on('error', () => {});
  socket.write(frameOf(encodeGreeting({ oldest: 2, current: 2 }, Buffer.alloc(32, 'n')), 0));
  socket.end('\r\n');
  await once(socket, 'close');
  expect(reply).toMatch(/^(-ERR [^\r]+\r\n)*$/);
});

test("silent connections to the peer port don't block peers", async () => {
  // Stop the load first, because killing node 3 would disconnect its clients.
  await load.stop();
  const silent = await Promise.all(Array.from({ length: 100 }, () => dial(2)));
  const countLostLinks = watchLinks([1, 2]);
  await group.end(3, 'SIGKILL');
  // This proves that `undisturbed` would notice a lost link.
  await expect.poll(countLostLinks).toBeGreaterThan(0);
  await group.start(3);
  await group.leaders();
  for (const stranger of silent) stranger.leave();
  expect(group.server(2).output).toContain('too many connections without a handshake');
});
