import { cp, mkdtemp, rm, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { timing } from '../../../src/base/timing.ts';
import { changeBuild } from '../../harness/built-code.ts';
import type { PlainReply } from '../../harness/connection.ts';
import { monotonicMs } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { untilInTime } from '../../harness/in-time.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { mutants } from '../../mutants/all-mutants.ts';
import { applyEdit, type Edit } from '../../mutants/mutant.ts';

/*
 * Pauses a leader while requests from a lock's owner are waiting in its sockets. Meanwhile, another
 * node becomes the leader, the owner releases the lock there, and another client acquires it. When
 * the first leader resumes, it still believes that it is the leader. Another lock server built on
 * Raft failed in this situation.
 */

let group: NodeGroup | undefined;

afterEach(async () => {
  await group?.stop();
});

interface Round {
  /** The owner's token before the pause. */
  readonly token: PlainReply;
  readonly replies: readonly PlainReply[];
  /** The time from the end of the pause to the last reply. */
  readonly replyMs: number;
}

/**
 * Pauses and resumes the leader. Returns its replies to the KLOCK, KEXTEND and GET that arrived
 * during the pause.
 */
async function pauseLeader(three: NodeGroup, key: string): Promise<Round> {
  const { code, stdout } = await three.runClusterCommand(1, 'transfer', 'all', '1');
  expect(code, stdout).toBe(0);
  const token = await three.ask(1, 'KLOCK', key, 'owner', '600000');
  const requests = [
    ['KLOCK', key, 'owner', '600000'],
    ['KEXTEND', key, 'owner', '600000'],
    ['GET', key],
  ];
  const connections = await Promise.all(requests.map(() => three.connect(1)));
  for (const connection of connections) expect(await connection.send('PING')).toBe('PONG');
  three.server(1).signal('SIGSTOP');
  const replies = Promise.all(requests.map((args, at) => connections[at]?.send(...args) ?? null));
  await eventually('another node leads', 10_000, async () => {
    const [, data] = await three.replicas(2);
    return data !== undefined && data.leader > 1 ? true : undefined;
  });
  await eventually('the owner releases the lock', 10_000, async () =>
    (await three.ask(2, 'KUNLOCK', key, 'owner')) === 1 ? true : undefined,
  );
  expect(await three.ask(2, 'KLOCK', key, 'other', '600000')).toBeGreaterThan(Number(token));
  const resumedMs = monotonicMs();
  three.server(1).signal('SIGCONT');
  const answered = await replies;
  const replyMs = monotonicMs() - resumedMs;
  for (const connection of connections) connection.close();
  expect(await three.ask(3, 'GET', key)).toBe('other');
  return { token, replies: answered, replyMs };
}

test("a resumed leader doesn't confirm a lock that has a new owner", async () => {
  const three = await NodeGroup.start({ partitionCount: 1 });
  group = three;
  let timeoutCount = 0;
  for (const round of [1, 2, 3]) {
    await untilInTime(async (attempt) => {
      const { replies, replyMs } = await pauseLeader(three, `lock:${round}:${attempt}`);
      let hasTimedOut = false;
      for (const [at, expected] of [null, null, 'other'].entries()) {
        // Only a node that doesn't reach the new leader in time may reply with an error.
        const isError = /UNCERTAIN |CLUSTERDOWN /.test(String(replies[at]));
        if (isError && replyMs >= limits.leaderWaitMs - timing.tickMs) hasTimedOut = true;
        else expect(replies[at], `reply ${at} after ${replyMs} ms`).toBe(expected);
      }
      if (!hasTimedOut) return undefined;
      timeoutCount += 1;
      expect(timeoutCount, 'rounds in which the node did not find the leader').toBe(1);
      return { tooSlow: `the resumed node replied ${replies}` };
    });
  }
}, 240_000);

test('negative control: without majority checks, the leader confirms the lock', {
  timeout: 120_000,
}, async () => {
  const named = mutants.filter(({ name }) => name === 'B24b' || name === 'unasked-reads');
  const build = await buildWith([...named.flatMap(({ edits }) => edits), ignoreNewTerm]);
  try {
    group = await NodeGroup.start({ partitionCount: 1, build });
    // If its next majority check is due, the leader steps down before it replies. Try again in this
    // case.
    for (let attempt = 1; attempt <= 5; attempt += 1) {
      const { token, replies } = await pauseLeader(group, `lock:${attempt}`);
      // If the leader notices its pause, KEXTEND gets LATE, because KLOCK has written the key.
      if (replies[0] === token && replies[2] === 'owner') return;
    }
    expect.fail('the paused leader never confirmed the lock');
  } finally {
    await rm(build, { recursive: true });
  }
});

/**
 * Ignores the new leader's messages. They often arrive before the requests, and would make the
 * paused leader step down.
 */
const ignoreNewTerm: Edit = {
  file: 'src/raft/raft.ts',
  from: 'if (isDisruptive(replica, message))',
  to: "if (replica.role === 'leader')",
};

/** Copies the build and applies the edits, which remove safety checks. */
async function buildWith(edits: readonly Edit[]): Promise<string> {
  const checkout = repositoryFolder();
  const folder = await mkdtemp(join(tmpdir(), 'fencepost-build-'));
  for (const part of ['bin', 'dist', 'package.json']) {
    await cp(join(checkout, part), join(folder, part), { recursive: true });
  }
  await symlink(join(checkout, 'node_modules'), join(folder, 'node_modules'));
  for (const edit of edits) {
    changeBuild({ checkout: folder, source: edit.file }, (code) => applyEdit(code, edit));
  }
  return folder;
}
