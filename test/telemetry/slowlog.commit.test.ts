import { describe, expect, test } from 'vitest';
import type { SessionPort } from '../../src/commands/context.ts';
import { get } from '../../src/commands/keys/strings.ts';
import { Slowlog } from '../../src/telemetry/slowlog.ts';
import { collectGarbage } from '../harness/garbage.ts';
import { TestServer } from '../server/test-server.ts';

function session(): SessionPort {
  const { session: opened } = new TestServer().connect();
  opened.name = 'me';
  return opened;
}

function slowlog({ slowerThan = 100, length = 3 } = {}): Slowlog {
  return new Slowlog({
    slowerThanMicros: () => slowerThan,
    lengthMax: () => length,
    wallMicros: () => 1_700_000_000_500_000,
  });
}

describe('the slow log', () => {
  test('releases the memory of truncated arguments', async () => {
    const heldBytes = () => {
      collectGarbage();
      const { heapUsed, external } = process.memoryUsage();
      return heapUsed + external;
    };
    const [log, me, longBytes] = [slowlog({ length: 100 }), session(), 1_000_000];
    const before = heldBytes();
    for (let at = 0; at < 100; at += 1) {
      log.note(me, get, ['SET', 'k', Buffer.alloc(longBytes, at).toString('latin1')], 500);
    }
    // V8 frees the memory of buffers on another thread, after the collection.
    await expect.poll(() => heldBytes() - before).toBeLessThan(20 * longBytes);
    expect(log.entries(1)[0]?.args[2]).toMatch(/^c{128}\.\.\. \(999872 more bytes\)$/);
  });

  test('keeps the latest slow commands, newest first', () => {
    const log = slowlog();
    const me = session();
    for (const micros of [99, 100, 101, 102, 103]) log.note(me, get, ['GET', `k${micros}`], micros);
    expect(log.entries(-1).map(({ durationMicros }) => durationMicros)).toEqual([103, 102, 101]);
    expect(log.entries(1)).toEqual([
      {
        id: 3,
        atSeconds: 1_700_000_000,
        durationMicros: 103,
        args: ['GET', 'k103'],
        peerAddress: '127.0.0.1:50000',
        clientName: 'me',
      },
    ]);
    log.reset();
    expect(log.length).toBe(0);
    log.note(me, get, ['GET', 'k'], 500);
    expect(log.entries(10)[0]?.id).toBe(4);
  });

  test('is disabled by a threshold of -1 or a length of 0', () => {
    const off = slowlog({ slowerThan: -1 });
    off.note(session(), get, ['GET', 'k'], 1e9);
    const empty = slowlog({ length: 0 });
    empty.note(session(), get, ['GET', 'k'], 1e9);
    expect([off.length, empty.length]).toEqual([0, 0]);
  });

  test('truncates arguments like Redis', () => {
    const log = slowlog();
    log.note(session(), get, ['MGET', ...Array.from({ length: 40 }, () => 'k')], 200);
    log.note(session(), get, ['SET', 'k', 'x'.repeat(130)], 200);
    const [long, many] = log.entries(-1);
    expect(many?.args.length).toBe(32);
    expect(many?.args.at(-1)).toBe('... (10 more arguments)');
    expect(long?.args[2]).toBe(`${'x'.repeat(128)}... (2 more bytes)`);
  });

  test('never shows a password', () => {
    const log = slowlog({ length: 10 });
    const requests = [
      ['auth', 'secret'],
      ['AUTH', 'user', 'secret'],
      ['HELLO', '3', 'auth', 'user', 'secret', 'SETNAME', 'me'],
      ['HELLO', '3', 'SETNAME', 'AUTH', 'AUTH', 'user', 'secret'],
      ['CONFIG', 'set', 'timeout', '1', 'RequirePass', 'secret'],
    ];
    for (const args of requests) log.note(session(), get, args, 200);
    const shown = log.entries(-1).map(({ args }) => args.join(' '));
    expect(shown).toEqual([
      'CONFIG set timeout 1 RequirePass (redacted)',
      'HELLO 3 SETNAME AUTH AUTH (redacted) (redacted)',
      'HELLO 3 auth (redacted) (redacted) SETNAME me',
      'AUTH (redacted) (redacted)',
      'auth (redacted)',
    ]);
  });
});
