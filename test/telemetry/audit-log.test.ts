import { mkdtempSync, readdirSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { tokenOf } from '../../src/keyspace/lease.ts';
import { LockHistory } from '../../src/keyspace/lock-history.ts';
import { AuditLog } from '../../src/telemetry/audit-log.ts';
import { Statistics } from '../../src/telemetry/info.ts';
import { callerWith } from '../caller.ts';

let folder = '';
let statistics: Statistics;
const errors: string[] = [];
const log = { error: (...words: unknown[]) => void errors.push(String(words.at(-1))) };

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'fencepost-audit-'));
  errors.length = 0;
  statistics = new Statistics();
});

afterEach(() => rmSync(folder, { recursive: true }));

function linesOf(file: string): readonly Record<string, unknown>[] {
  const lines = readFileSync(file, 'utf8').trimEnd().split('\n');
  return lines.map((line) => JSON.parse(line));
}

const client = {
  peerAddress: '10.0.0.1:50000',
  name: 'billing',
  account: { name: 'ann@example' },
};

/** Returns a function that changes a keyspace whose events `audit` receives. */
function auditedBy(audit: AuditLog) {
  const history = new LockHistory(undefined, (key, event) => audit.add(key, event));
  const keyspace = new Keyspace(new CommittedState(limits.databaseCount), {
    leaseGuardPercent: 0,
    history,
  });
  keyspace.enter(callerWith(client), '');
  keyspace.setTime({ nowMs: 1, horizonMs: 1 });
  let index = 0;
  return (change: (keyspace: Keyspace) => void): void => {
    change(keyspace);
    index += 1;
    keyspace.seal(index);
    keyspace.commit(index, 1);
  };
}

test('each line names the event, the lock, its owner and the client', async () => {
  const file = join(folder, 'audit.json');
  const audit = new AuditLog({ file, log, statistics });
  const run = auditedBy(audit);
  run((keyspace) => keyspace.put(0, 'report', 'worker-1', 100));
  run((keyspace) => keyspace.put(0, 'report', 'worker-1', 200));
  run((keyspace) => keyspace.put(0, 'report', 'worker-2', 200));
  run((keyspace) => {
    keyspace.enter(callerWith({ ...client, account: { name: 'default' } }), '');
    const lease = keyspace.find(0, 'report');
    if (lease !== undefined) keyspace.force(lease, 'stuck');
    keyspace.delete(0, 'report');
  });
  run((keyspace) => keyspace.put(0, 'report', 'worker-3', 200));
  run((keyspace) => keyspace.delete(0, 'report'));
  // Hidden databases contain no locks.
  run((keyspace) => keyspace.put(limits.databaseCount, 'report', '5', 200));
  await audit.flush();
  const lines = linesOf(file);
  expect(lines.map(({ event, owner, token }) => `${event} ${owner} ${token}`)).toEqual([
    'granted worker-1 1',
    'extended worker-1 1',
    'replaced worker-1 1',
    'granted worker-2 2',
    'forced worker-2 2',
    'granted worker-3 3',
    'released worker-3 3',
  ]);
  const clientAddress = client.peerAddress;
  const names = { clientName: 'billing', clientAddress, clientUser: 'ann@example' };
  expect(lines[0]).toMatchObject({ name: 'report', db: 0, logTimeMs: 1, ...names });
  const forcedBy = { forcedByAddress: clientAddress, forcedByUser: 'default' };
  expect(lines[4]).toMatchObject({ ...names, reason: 'stuck', ...forcedBy });
  expect(lines[5]).toMatchObject({ clientUser: 'default' });
});

test('a line names another client that acts on a lock, or flushes it', async () => {
  const file = join(folder, 'audit.json');
  const audit = new AuditLog({ file, log, statistics });
  const run = auditedBy(audit);
  run((keyspace) => {
    for (const key of ['a', 'b', 'c', 'd']) keyspace.put(0, key, 'owner', 100);
    for (const owner of ['one', 'two']) keyspace.join(0, 'shared', owner, 100, 'shared');
    keyspace.put(0, 'd', 'owner', 200);
  });
  run((keyspace) => {
    keyspace.enter(
      callerWith({ peerAddress: '10.0.0.2:1', name: 'cleaner', account: { name: 'bob' } }),
      '',
    );
    keyspace.put(0, 'a', 'owner', 200);
    keyspace.put(0, 'b', 'other', 200);
    keyspace.delete(0, 'c');
    for (const lease of keyspace.leases(0)) keyspace.release(lease, 'one');
    for (const db of [0, 1]) keyspace.flush(db);
  });
  await audit.flush();
  const lines = linesOf(file).slice(6);
  expect(lines.map((line) => [line.event, line.name, line.clientName, line.actorName])).toEqual([
    ['extended', 'd', 'billing', undefined],
    ['extended', 'a', 'billing', 'cleaner'],
    ['replaced', 'b', 'billing', 'cleaner'],
    ['granted', 'b', 'cleaner', undefined],
    ['released', 'c', 'billing', 'cleaner'],
    ['released', 'shared', 'billing', 'cleaner'],
    ['flushed', undefined, undefined, 'cleaner'],
  ]);
  const ends = lines.flatMap(({ end }) => end ?? []);
  expect(ends).toEqual(['replaced', 'deleted', 'released']);
  expect(lines[6]).toMatchObject({ db: 0, count: 4, actorAddress: '10.0.0.2:1', actorUser: 'bob' });
});

test('names that are not UTF-8 stay distinct, and control characters are escaped', async () => {
  const file = join(folder, 'audit.json');
  const audit = new AuditLog({ file, log, statistics });
  auditedBy(audit)((keyspace) => {
    for (const key of ['\xff', '\xfe', '\xc2\x9b\xe2\x80\xae']) keyspace.put(0, key, '\x80', 100);
  });
  await audit.flush();
  expect(linesOf(file)).toMatchObject([
    { name: '\ufffd', nameBase64: '/w==', ownerBase64: 'gA==' },
    { name: '\ufffd', nameBase64: '/g==' },
    { name: '\u009b\u202e' },
  ]);
  expect(readFileSync(file, 'utf8')).toContain('\\u009b\\u202e');
});

test('a long owner is shortened', async () => {
  const file = join(folder, 'audit.json');
  const audit = new AuditLog({ file, log, statistics });
  const run = auditedBy(audit);
  run((keyspace) => keyspace.put(0, 'payroll', 'x'.repeat(limits.valueBytesMax), 100));
  run((keyspace) => keyspace.delete(0, 'payroll'));
  await audit.flush();
  const owner = `${'x'.repeat(limits.lockBytesMax)}…`;
  expect(linesOf(file)).toMatchObject([
    { event: 'granted', name: 'payroll', owner },
    { event: 'released', name: 'payroll', owner },
  ]);
});

test('a full file is renamed, and the oldest one is replaced', async () => {
  const file = join(folder, 'audit.json');
  const audit = new AuditLog({ file, log, statistics, fileBytesMax: 1 });
  const run = auditedBy(audit);
  for (let count = 0; count <= limits.auditFileCountMax; count += 1) {
    run((keyspace) => keyspace.put(0, `lock ${count}`, 'me', 100));
    await audit.flush();
  }
  expect(readdirSync(folder)).toHaveLength(limits.auditFileCountMax - 1);
  expect(linesOf(`${file}.1`)[0]?.name).toBe(`lock ${limits.auditFileCountMax}`);
  expect(errors).toEqual([]);
});

test('events that cannot be written are counted', async () => {
  const { auditQueueBytesMax } = limits;
  onTestFinished(() => void Object.assign(limits, { auditQueueBytesMax }));
  Object.assign(limits, { auditQueueBytesMax: 1024 * 1024 });
  const inner = join(folder, 'inner');
  const file = join(mkdtempSync(inner), 'audit.json');
  const audit = new AuditLog({ file, log, statistics });
  const run = auditedBy(audit);
  const moved = join(folder, 'moved');
  renameSync(join(file, '..'), moved);
  run((keyspace) => keyspace.put(0, 'a', 'me', 100));
  await audit.flush();
  expect(errors).toEqual([expect.stringMatching(/cannot write the audit log.*ENOENT/)]);
  renameSync(moved, join(file, '..'));
  run((keyspace) => keyspace.put(0, 'b', 'me', 100));
  await audit.flush();
  expect(linesOf(file)).toMatchObject([{ event: 'lost', count: 1 }, { name: 'b' }]);
  expect(statistics.lostAuditEventCount).toBe(1);
});

test('events that arrive faster than they are written are counted', async () => {
  const { auditQueueBytesMax } = limits;
  onTestFinished(() => void Object.assign(limits, { auditQueueBytesMax }));
  Object.assign(limits, { auditQueueBytesMax: 1024 * 1024 });
  const file = join(folder, 'audit.json');
  const audit = new AuditLog({ file, log, statistics });
  const hold = {
    db: 0,
    owner: 'x'.repeat(limits.lockBytesMax),
    token: tokenOf(1),
    grant: '',
  } as const;
  const event = { ...hold, kind: 'granted', atMs: 1, cause: undefined } as const;
  const eventCount = Math.ceil(limits.auditQueueBytesMax / hold.owner.length);
  for (let count = 0; count < eventCount; count += 1) audit.add('report', event);
  await audit.flush();
  const { lostAuditEventCount } = statistics;
  expect(lostAuditEventCount).toBeGreaterThan(0);
  const [notice, ...written] = linesOf(file);
  expect(notice).toMatchObject({ event: 'lost', count: lostAuditEventCount });
  expect(written).toHaveLength(eventCount - lostAuditEventCount);
});

test('a file that cannot be opened is rejected', () => {
  expect(() => new AuditLog({ file: folder, log, statistics })).toThrow('--audit-file: EISDIR');
});
