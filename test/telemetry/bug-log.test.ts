import { expect, test } from 'vitest';
import { AssertionError, assertNever } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { BugLog } from '../../src/telemetry/bug-log.ts';
import { Statistics } from '../../src/telemetry/info.ts';
import { createLogger } from '../../src/telemetry/logging.ts';

function open(format = 'text') {
  const lines: string[] = [];
  const clock = { nowMs: 0 };
  const statistics = new Statistics();
  const log = createLogger({ level: 'warn', format, write: (line) => lines.push(line) });
  const bugLog = new BugLog(statistics, log, () => clock.nowMs);
  const write = (thrown: unknown) => bugLog.write({ source: 'command', command: 'kforce', thrown });
  return { lines, clock, statistics, write };
}

test.for(['text', 'json'])('a line in %s has the stack, and asks for a report', (format) => {
  const { lines, write } = open(format);
  write(new AssertionError('a forced lease exists'));
  expect(lines).toHaveLength(1);
  expect(lines[0]).toMatch(/error.*KFORCE/);
  expect(lines[0]).toContain('please report it');
  expect(lines[0]).toMatch(/AssertionError: a forced lease exists.+at .*bug-log\.test\.ts/s);
});

test('a client in a loop causes one line for each interval, and every failure is counted', () => {
  const { lines, clock, statistics, write } = open();
  const thrown = new TypeError('x');
  for (let count = 0; count < 1_000; count += 1) write(thrown);
  clock.nowMs += limits.logIntervalMs;
  write(thrown);
  expect(lines).toEqual([expect.any(String), expect.stringContaining('suppressed=999')]);
  expect(statistics.bugCounts).toEqual({ command: 1_001, doctor: 0 });
});

test('a line quotes no value of the exception', () => {
  const { lines, write } = open('json');
  write(new SyntaxError('Cannot convert secret\n    at secret to a BigInt'));
  write('secret');
  try {
    assertNever({ owner: 'secret' } as never);
  } catch (thrown) {
    write(thrown);
  }
  expect(lines).toHaveLength(3);
  expect(lines.join()).not.toContain('secret');
});
