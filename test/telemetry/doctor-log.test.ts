import { beforeEach, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { Finding } from '../../src/policies/doctor/finding.ts';
import { messageOf } from '../../src/policies/doctor/wording.ts';
import { DoctorLog } from '../../src/telemetry/doctor-log.ts';
import { createLogger } from '../../src/telemetry/logging.ts';

const client = { host: '10.0.0.7', user: 'default', name: 'billing' };

let lines: string[];
let nowMs: number;
let log: DoctorLog;

beforeEach(() => {
  lines = [];
  nowMs = 0;
  const write = (line: string): void => void lines.push(line.replace(/^\S+ /, ''));
  log = new DoctorLog(createLogger({ level: 'warn', format: 'text', write }), () => nowMs);
});

function findingOf(key: string, fields: Partial<Finding> = {}): Finding {
  const usual = { db: 0, client, atMs: 0, lateMs: 0, isOverlap: false, isGuarded: false };
  return { kind: 'late-holder', key, message: messageOf(key, ['late.']), ...usual, ...fields };
}

function report(key: string, fields: Partial<Finding> = {}): void {
  log.write({ finding: findingOf(key, fields), blocked: undefined });
}

const keys = () => lines.map((line) => / key="(.*?)"/.exec(line)?.[1]);

test('a kind, client and key pattern has one line per interval, with a count', () => {
  for (let at = 0; at < 1_000; at += 1) report(`report:${at}`);
  report('mail:1');
  report('report:2', { client: { ...client, name: 'mailer' } });
  report('report:3', { kind: 'close-call' });
  nowMs = limits.logIntervalMs;
  report('report:4');
  expect(keys()).toEqual(['report:0', 'mail:1', 'report:2', 'report:3', 'report:4']);
  expect(lines.at(-1)).toBe(
    'warn  report:4: late. (docs/use/doctor.md) kind="late-holder" client="10.0.0.7" ' +
      'user="default" name="billing" db=0 key="report:4" suppressed=999\n',
  );
});

test('a flood of harmless findings is limited, and hides no serious one', () => {
  for (let at = 0; at < 10_000; at += 1) {
    const key = at.toString(2).replaceAll('0', 'x').replaceAll('1', 'y');
    for (const kind of ['close-call', 'late-holder'] as const) report(key, { kind });
  }
  expect(lines).toHaveLength(2 * limits.logLineCountMax);
  report('x', { isOverlap: true });
  report('y', { kind: 'lock-taken-away' });
  expect(keys().slice(2 * limits.logLineCountMax)).toEqual(['x', 'y']);
});

test('a withheld change has one line, with or without a finding', () => {
  const finding = findingOf('report', { isGuarded: true });
  log.write({ finding, blocked: finding });
  for (const key of ['mail:1', 'mail:2']) {
    log.write({ finding: undefined, blocked: { db: 0, key, client } });
  }
  expect(keys()).toEqual(['report', 'mail:1']);
  expect(lines[1]).toMatch(/the guard withheld .*docs\/use\/doctor\.md/);
});

test('each problem of a Redlock library is logged once an hour', () => {
  const kind = 'redlock-without-quorum';
  for (const key of ['first', 'second']) report(key, { kind });
  nowMs = 3_599_999;
  report('late', { kind });
  report('other', { kind, remedy: 'Fix another problem.' });
  nowMs = 3_600_000;
  report('next', { kind });
  expect(keys()).toEqual(['first', 'other', 'next']);
  expect(lines[1]).toContain('late. Fix another problem.');
});

test('a key can neither add a line nor control a terminal', () => {
  report('a\n\x1b[2J\xe2\x80\xae\xff');
  expect(lines).toEqual([expect.stringMatching(/^[ -~]*\n$/)]);
  expect(lines[0]).toContain(String.raw`warn  a\n\x1b[2J\xe2\x80\xae\xff: late.`);
});
