import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { fakeTimeEnvironment, setFakeTime } from '../harness/fake-time.ts';
import { findFreePort } from '../harness/free-port.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { lacks } from '../harness/requirements.ts';
import { documentedFloorAt } from '../harness/token-floor.ts';

/** Far above the delays of a busy machine, and far below the errors of the clocks. */
const slackMs = 30_000;
const ttlMs = 600_000;

function expectAbout(actualMs: unknown, expectedMs: number): void {
  expect(Math.abs(Number(actualMs) - expectedMs)).toBeLessThan(slackMs);
}

test.skipIf(lacks('faketime')).each([3_600, -3_600])(
  "a leader whose clock is %d s off uses the majority's time, except for tokens",
  async (offsetSeconds) => {
    const group = await NodeGroup.start({ nodeCount: 3, partitionCount: 1 });
    onTestFinished(() => group.stop());
    const clockFile = join(group.folder, 'clock');
    await setFakeTime(clockFile, offsetSeconds);
    await group.end(1, 'SIGTERM');
    const httpPort = await findFreePort();
    const flags = [...group.foundingFlags(1), '--http-port', `${httpPort}`];
    group.launch(1, flags, { env: fakeTimeEnvironment(clockFile) });
    await group.untilServing(1);
    await expect.poll(() => group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', '1')).toBe('OK');
    await expect.poll(() => group.server(1).output).toContain('the clock of node 1 is');

    const expectRightTime = async (key: string): Promise<void> => {
      for (const id of group.running) {
        expectAbout(1_000 * Number([await group.ask(id, 'TIME')].flat()[0]), Date.now());
      }
      const script = "return redis.call('TIME')[1]";
      expectAbout(1_000 * Number(await group.ask(2, 'EVAL', script, '1', key)), Date.now());
      const atMs = Date.now() + ttlMs;
      expect(await group.ask(2, 'SET', key, 'ann', 'NX', 'PXAT', `${atMs}`)).toBe('OK');
      expect(await group.ask(2, 'SET', key, 'bob', 'NX', 'PXAT', `${atMs}`)).toBeNull();
      expectAbout(await group.ask(2, 'PTTL', key), ttlMs);
      expectAbout(await group.ask(2, 'PEXPIRETIME', key), atMs);
      const extension = "return redis.call('PEXPIREAT', KEYS[1], ARGV[1])";
      expect(await group.ask(2, 'EVAL', extension, '1', key, `${atMs + ttlMs}`)).toBe(1);
      expectAbout(await group.ask(2, 'PTTL', key), 2 * ttlMs);
      const info = await fetch(`http://127.0.0.1:${httpPort}/v1/locks/get-info`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ resource: key }),
      });
      expectAbout(JSON.parse(await info.text()).expires.l, atMs + ttlMs);
    };
    await expectRightTime('with a majority');
    const floor = documentedFloorAt(Date.now() + 1_000 * offsetSeconds);
    expect(await group.ask(2, 'KLOCK', 'token', 'ann', '1000')).toBeGreaterThan(floor);

    await group.end(3, 'SIGKILL');
    await expect.poll(() => group.server(1).output).toContain('any of these clocks may be wrong');
    await expectRightTime('without a majority');

    await setFakeTime(clockFile, 0);
    await expect.poll(() => group.server(1).output).toContain('no longer differ');
    await expectRightTime('after the correction');
  },
);
