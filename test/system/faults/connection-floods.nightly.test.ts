import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { connect as connectTls, createSecureContext } from 'node:tls';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../../harness/certificates.ts';
import { elapse } from '../../harness/elapse.ts';
import { NodeGroup } from '../../harness/node-group.ts';

const host = '127.0.0.1';
const authority = new TestAuthority();
const secureContext = createSecureContext({ ca: readFileSync(authority.cert) });
let group: NodeGroup;

beforeAll(async () => {
  const { cert, key } = authority.issue('node');
  group = await NodeGroup.start({
    partitionCount: 1,
    args: ['--tls-cert-file', cert, '--tls-key-file', key, '--tls-auth-clients', 'no'],
    flagsOf: (port) => ['--tls-port', `${port}`],
  });
});

afterAll(async () => {
  await group.stop();
  authority.remove();
});

/** Repeats an action until the returned function is called, which reports any failure. */
function repeat(action: () => Promise<unknown>): () => Promise<void> {
  let isStopped = false;
  const done = (async () => {
    while (!isStopped) await action();
  })();
  done.catch(() => undefined);
  return () => {
    isStopped = true;
    return done;
  };
}

/** Keeps a node busy with long pipelines. */
async function saturate(id: number): Promise<() => Promise<unknown>> {
  const connections = await Promise.all(Array.from({ length: 8 }, () => group.connect(id)));
  onTestFinished(() => {
    for (const connection of connections) connection.close();
  });
  const stops = connections.map((connection, number) => {
    const requests = Array.from({ length: 400 }, (_, at) => ['SET', `load:${number}:${at}`, 'x']);
    return repeat(() => connection.sendAll(requests));
  });
  return () => Promise.all(stops.map((stop) => stop()));
}

async function ping(socket: Socket): Promise<string> {
  socket.write('PING\r\n');
  return `${await once(socket, 'data')}`;
}

const termsOf = async () =>
  await Promise.all(
    group.ids.map(async (id) => (await group.replicas(id)).map(({ term }) => term)),
  );

test.each([
  { role: 'leader', usesTls: false, count: 3_000 },
  { role: 'follower', usesTls: false, count: 3_000 },
  { role: 'leader', usesTls: true, count: 1_000 },
  { role: 'follower', usesTls: true, count: 1_000 },
])(
  '$count connections (TLS: $usesTls) to a saturated $role cost no lease and no election',
  async ({ role, usesTls, count }) => {
    const leader = await group.leader();
    const id = group.ids.find((each) => (each === leader) === (role === 'leader')) ?? 0;
    const terms = await termsOf();
    const holder = await group.connect(id);
    onTestFinished(() => holder.close());
    const stopLoad = await saturate(id);
    const name = `lock:${role}:${usesTls}`;
    const token = await holder.send('KLOCK', name, 'holder', '1500');
    expect(token).toBeTypeOf('number');
    const extend = async () =>
      expect(await holder.send('KEXTEND', name, 'holder', '1500')).toBe(token);
    const stopExtending = repeat(() => elapse(200).then(extend));

    const replies: Promise<string>[] = [];
    for (let at = 0; at < count; at += 1) {
      const socket = usesTls
        ? connectTls({ host, port: group.sparePortOf(id), secureContext })
        : connect(group.portOf(id), host);
      onTestFinished(() => void socket.destroy());
      replies.push(ping(socket));
      // The holder shares this process, and must have time to send its extensions.
      if (usesTls || at % 20 === 0) await setImmediate();
    }
    expect(new Set(await Promise.all(replies))).toEqual(new Set(['+PONG\r\n']));

    await Promise.all([stopLoad(), stopExtending()]);
    await extend();
    expect(await termsOf()).toEqual(terms);
  },
);

test('200 clients that connect for each request get few turns before another client', async () => {
  const id = await group.leader();
  const other = await group.connect(id);
  onTestFinished(() => other.close());
  let servedCount = 0;
  const stops = Array.from({ length: 200 }, () =>
    repeat(async () => {
      const socket = connect(group.portOf(id), host);
      await ping(socket).finally(() => socket.resetAndDestroy());
      servedCount += 1;
    }),
  );
  const counts: number[] = [];
  while (counts.length < 200) {
    const before = servedCount;
    expect(await other.send('PING')).toBe('PONG');
    counts.push(servedCount - before);
  }
  await Promise.all(stops.map((stop) => stop()));
  expect(servedCount).toBeGreaterThan(400);
  // If a turn admitted all connections that wait, nearly all 200 would come first.
  expect(counts.toSorted((one, other) => one - other)[100]).toBeLessThan(40);
});
