import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';
import { runFencepost } from '../../harness/run-command.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ args: ['--http-port=-1'] });
});

afterAll(async () => {
  await group?.stop();
});

const httpPortOf = (id: number) => String(group.place(id).port + 1000);

function preStop(id: number, ...flags: string[]) {
  const env = { FENCEPOST_HTTP_PORT: httpPortOf(id), FENCEPOST_REQUIREPASS_FILE: 'missing' };
  return runFencepost(['cluster', 'pre-stop', ...flags], { env });
}

test('pre-stop waits while the majority needs the node, says why, and gives up', {
  tags: 'nightly',
}, async () => {
  await group.end(3, 'SIGKILL');
  const stopz = async (id: number) =>
    (await fetch(`http://127.0.0.1:${httpPortOf(id)}/stopz`)).status;
  await expect.poll(() => Promise.all([1, 2].map(stopz))).toEqual([503, 503]);
  const reason = (id: number) => `the majority needs node ${id}, because node 3 can't vote`;
  const [patient, dead] = [preStop(1), preStop(3)];
  expect(await preStop(2, '--wait', '2s')).toMatchObject({
    code: 3,
    stderr: `fencepost: stopped waiting, although ${reason(2)}\n`,
  });
  expect(group.server(2).output).toContain(`this node should not stop yet: ${reason(2)}`);

  await group.start(3);
  const { code, stdout } = await patient;
  expect(code).toBe(0);
  expect(stdout).toContain(`${reason(1)}\nthe node may stop\n`);
  expect(await dead).toMatchObject({ code: 0, stdout: expect.stringContaining('no reply') });
});

test('the first node of a growing cluster stays until the third one votes', {
  tags: 'nightly',
}, async () => {
  const growing = await NodeGroup.start({ nodeCount: 1, args: ['--http-port=-1'] });
  onTestFinished(() => growing.stop());
  const change = async (...args: string[]) =>
    expect(await growing.runClusterCommand(1, ...args)).toMatchObject({ code: 0 });
  const stopz = async () =>
    (await fetch(`http://127.0.0.1:${growing.place(1).port + 1000}/stopz`)).text();
  for (const id of [2, 3]) {
    const { peerPort } = await growing.addPlace(id);
    await growing.start(id, growing.joiningFlags(id, [1]));
    await change('add', `${id}`, `127.0.0.1:${peerPort}`);
  }
  await change('promote', '2');
  await expect.poll(stopz).toContain("the majority needs node 1, because node 3 can't vote");
  await change('promote', '3');
  await expect.poll(stopz).toMatch(/^ok/);
});

test('pre-stop needs the HTTP port', async () => {
  const result = await runFencepost(['cluster', 'pre-stop']);
  expect(result).toMatchObject({ code: 64, stderr: expect.stringContaining('--http-port') });
});
