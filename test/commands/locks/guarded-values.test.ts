import { describe, expect, test } from 'vitest';
import { encodeReply } from '../../../src/resp/reply.ts';
import { OnePartition } from '../one-partition.ts';

/** Runs the commands in order, and returns the reply to the last one. */
function ask(partition: OnePartition, ...lines: readonly string[]): string | undefined {
  return lines.map((line) => encodeReply(partition.runLine(line), 2).trim()).at(-1);
}

function onePartition(): OnePartition {
  const partition = new OnePartition();
  partition.advanceClock(1);
  return partition;
}

describe('KWRITE', () => {
  test('stores a value that KREAD returns, and that is no key', () => {
    const partition = onePartition();
    expect(ask(partition, 'KREAD a')).toBe('$-1');
    expect(ask(partition, 'KWRITE a 1')).toBe('+OK');
    expect(ask(partition, 'KREAD a')).toBe('$1\r\n1');
    expect(ask(partition, 'KFENCE a 1', 'KREAD a')).toBe('$1\r\n1');
    expect(ask(partition, 'EXISTS a value:a')).toBe(':0');
    expect(ask(partition, 'DBSIZE')).toBe(':0');
  });

  test('is refused while another owner holds the lock', () => {
    const partition = onePartition();
    ask(partition, 'KLOCK a me 1000', 'KWRITE a 1 OWNER me');
    for (const line of ['KWRITE a 2', 'KWRITE a 2 OWNER you']) {
      expect(ask(partition, line)).toMatch(/^-LOCKED the lock has another owner/);
    }
    expect(ask(partition, 'KREAD a')).toBe('$1\r\n1');
  });

  test('is refused if its owner has lost the lock, even if the lock is free', () => {
    const partition = onePartition();
    ask(partition, 'KLOCK a me 1000', 'KWRITE a 1 owner me');
    partition.advanceClock(1000);
    expect(ask(partition, 'KWRITE a 2 OWNER me')).toMatch(/^-LOCKED the lock has expired/);
    expect(ask(partition, 'KREAD a')).toBe('$1\r\n1');
    expect(ask(partition, 'KWRITE a 2')).toBe('+OK');
  });

  test('is refused while several clients hold the lock', () => {
    const partition = onePartition();
    ask(partition, 'KLOCK a me 1000 SHARED');
    expect(ask(partition, 'KWRITE a 1 OWNER me')).toMatch(/^-LOCKED /);
  });

  test('is refused while a library holds the lock in a hash', () => {
    const partition = onePartition();
    expect(ask(partition, 'HSET a me 1', 'KWRITE a 1 OWNER me')).toMatch(/^-LOCKED /);
    expect(ask(partition, 'KWRITE a 1')).toMatch(/^-LOCKED /);
  });

  test('with an empty value deletes the stored one', () => {
    const partition = onePartition();
    ask(partition, 'KWRITE a 1');
    expect(encodeReply(partition.run('KWRITE', 'a', ''), 2)).toBe('+OK\r\n');
    expect(ask(partition, 'KREAD a')).toBe('$-1');
    expect(partition.keyspace.committed.leaseBytes).toBe(0);
  });

  test.each(['KWRITE a 1 OWNER', 'KWRITE a 1 NX me'])('rejects %s', (line) => {
    expect(ask(onePartition(), line)).toBe('-ERR syntax error');
  });
});
