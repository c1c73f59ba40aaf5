import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { timing } from '../../../src/base/timing.ts';
import { elapse } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup;
beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1, args: ['--http-port=-1'] });
});
afterAll(() => group.stop());

const releases = {
  resp: { offset: 0, textOf: (key: string) => `KUNLOCK ${key} ann\r\n` },
  http: {
    offset: 1000,
    textOf: (key: string) =>
      `DELETE /v1/locks/${key}?owner=ann HTTP/1.1\r\nHost: localhost\r\n\r\n`,
  },
};

async function open(port: number): Promise<Socket> {
  const socket = connect(port, '127.0.0.1').on('error', () => undefined);
  await once(socket, 'connect');
  return socket;
}

async function countLate(): Promise<number> {
  let count = 0;
  for (const id of group.ids) {
    const text = await (await fetch(`http://127.0.0.1:${group.portOf(id) + 1000}/metrics`)).text();
    count += Number(/refused_commands_total\{reason="late"\} (\d+)/.exec(text)?.[1]);
  }
  return count;
}

test.for(['follower', 'leader'])(
  'the releases that a frozen %s has kept end no newer lease, and free the other locks',
  async (role) => {
    const leader = await group.leader();
    const frozen = role === 'leader' ? leader : (leader % 3) + 1;
    const other = (frozen % 3) + 1;
    const countBefore = await countLate();
    const cases = Object.entries(releases).flatMap(([protocol, release]) =>
      ['old', 'new'].flatMap((age) =>
        ['taken', 'left'].map((fate) => ({
          release,
          age,
          key: `${role}-${fate}-${protocol}-${age}`,
        })),
      ),
    );
    const taken = cases.map(({ key }) => key).filter((key) => key.includes('taken'));
    const openFor = ({ release }: (typeof cases)[number]) =>
      open(group.portOf(frozen) + release.offset);
    for (const { key } of cases) await group.ask(frozen, 'KLOCK', key, 'ann', '600000');
    const early = await Promise.all(cases.map((it) => (it.age === 'old' ? openFor(it) : null)));
    await elapse(100);

    group.server(frozen).signal('SIGSTOP');
    for (const [at, each] of cases.entries()) {
      const socket = early[at] ?? (await openFor(each));
      socket.end(each.release.textOf(each.key), () => socket.destroy());
    }
    await elapse(500);
    for (const key of taken) {
      expect(await group.ask(other, 'KLOCK', key, 'ann', '1000')).toEqual(expect.any(Number));
    }
    group.server(frozen).signal('SIGCONT');

    await eventually('each release is dropped or applied', 20_000, async () => {
      const left = await group.ask(other, 'KEYS', `${role}-left-*`);
      const isDone = `${left}` === '' && (await countLate()) === countBefore + taken.length;
      return isDone || undefined;
    });
    expect(await group.ask(other, 'EXISTS', ...taken)).toBe(taken.length);
    const line = new RegExp(`reason="late" command="KUNLOCK" key="${role}-taken-\\S+" client="127`);
    if (role === 'follower') expect(group.server(leader).output).toMatch(line);
  },
);

test('after a pause, a new release on an HTTP socket with a kept session is not late', async () => {
  const leader = await group.leader();
  const frozen = (leader % 3) + 1;
  const socket = await open(group.portOf(frozen) + releases.http.offset);
  onTestFinished(() => void socket.destroy());
  const release = async (): Promise<string> => {
    socket.write(releases.http.textOf('kept'));
    const [response] = await once(socket, 'data');
    return String(response);
  };
  await group.ask(frozen, 'KLOCK', 'kept', 'ann', '600000');
  expect(await release()).toMatch(/^HTTP\/1.1 204/);

  group.server(frozen).signal('SIGSTOP');
  // The release would be late if it had the date of the socket's first request.
  await elapse(timing.lateMs + 100);
  await group.ask(leader, 'KLOCK', 'kept', 'ann', '600000');
  group.server(frozen).signal('SIGCONT');
  // Once the node has replied, it has read everything that arrived during the pause.
  expect(await group.ask(frozen, 'GET', 'kept')).toBe('ann');

  expect(await release()).toMatch(/^HTTP\/1.1 204/);
  expect(await group.ask(leader, 'EXISTS', 'kept')).toBe(0);
});
