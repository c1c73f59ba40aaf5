import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { describe, expect, onTestFinished, test } from 'vitest';

const nowMs = (): number => Number(process.hrtime.bigint() / 1_000_000n);

/** Starts a job, and a guard whose arguments contain a deadline that has passed. */
function startLateGuard() {
  const job = spawn('sleep', ['600'], { detached: true, stdio: 'ignore' });
  const firstLines = `group ${job.pid}\nuntil ${nowMs()}\n`;
  const args = ['dist/cli/run/job-guard.js', randomUUID(), '100', firstLines];
  const guard = spawn(process.execPath, args, { detached: true });
  onTestFinished(() => {
    for (const child of [guard, job]) child.kill('SIGKILL');
  });
  return { guard, ended: once(job, 'exit') };
}

describe.skipIf(process.platform === 'win32')('a guard that starts after its deadline', () => {
  test('stops the job, although its input stays open and empty', async () => {
    const [, signal] = await startLateGuard().ended;
    expect(signal).toBe('SIGTERM');
  });

  test('follows a later deadline that is waiting in its input', async () => {
    const { guard, ended } = startLateGuard();
    const deadlineMs = nowMs() + 2_000;
    guard.stdin.write(`until ${deadlineMs}\n`);
    await ended;
    // Timers have a resolution of a millisecond.
    expect(nowMs()).toBeGreaterThan(deadlineMs - 10);
  });
});
