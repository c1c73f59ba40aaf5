import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { connect } from 'node:net';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { timing } from '../../../src/base/timing.ts';
import { elapse } from '../../harness/elapse.ts';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup;
beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1, args: ['--unique-owners', '*'] });
});
afterAll(() => group.stop());

test.for([
  { connectionCount: 400, requestCount: 1 },
  { connectionCount: 1, requestCount: 1_500 },
  { connectionCount: 100, requestCount: 1, resetCount: 5 },
])('a paused node takes no lock for clients that have left: %o', expectNoLocks);

test.for([
  { connectionCount: 500, requestCount: 1, throttleCount: 60 },
  { connectionCount: 20, requestCount: 500, throttleCount: 60 },
])('nor does one that resumes with little CPU time: %o', expectNoLocks);

interface Load {
  readonly connectionCount: number;
  readonly requestCount: number;
  readonly throttleCount?: number;
  /** How many connections come first that their client has reset. */
  readonly resetCount?: number;
}

async function expectNoLocks(load: Load): Promise<void> {
  const leader = await group.leader();
  await group.ask(leader, 'FLUSHALL');
  const follower = (leader % 3) + 1;
  const node = group.server(follower);
  node.signal('SIGSTOP');
  for (let at = 0; at < (load.resetCount ?? 0); at += 1) {
    const socket = connect(node.port, '127.0.0.1');
    await once(socket, 'connect');
    await once(socket.resetAndDestroy(), 'close');
  }
  for (let at = 0; at < load.connectionCount; at += 1) {
    const socket = connect(node.port, '127.0.0.1');
    const acquire = () => `SET ${randomUUID()} ${randomUUID()} NX PX 600000\r\n`;
    socket.end(Array.from({ length: load.requestCount }, acquire).join(''), () => socket.destroy());
    await once(socket, 'close');
  }
  await elapse(2 * timing.pauseMs);
  // As under a container's CPU limit, the node then needs seconds to accept the connections.
  for (let at = 0; at < (load.throttleCount ?? 0); at += 1) {
    node.signal('SIGCONT');
    await elapse(2);
    node.signal('SIGSTOP');
    await elapse(timing.tickMs);
  }
  node.signal('SIGCONT');
  const clients = () => group.ask(follower, 'INFO', 'clients');
  await expect.poll(clients).toContain('connected_clients:1\r');
  expect(await group.ask(follower, 'DBSIZE')).toBe(0);
}
