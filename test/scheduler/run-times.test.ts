import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import { allCommands } from '../../src/commands/table.ts';
import { error, integer } from '../../src/resp/reply.ts';
import { RunTimes } from '../../src/scheduler/run-times.ts';
import { knownScripts } from '../../src/script/known-scripts.ts';
import { sha1Hex } from '../harness/request.ts';

const slowMicros = limits.slowRequestMicros;
const commands = createCommandTable(allCommands);
const OWN_SCRIPT = 'return redis.call("GET", KEYS[1]) .. "!"';

function open() {
  const times = new RunTimes({ commands, server: { sha1Hex } });
  const calls = (lines: readonly string[][]) => lines.map((args) => ({ args }));
  return {
    paceOf: (...lines: string[][]) => times.paceOf(calls(lines)),
    ran: (micros: number, ...lines: string[][]) => times.note(calls(lines), micros, integer(1)),
    failed: (micros: number, line: string[]) =>
      times.note(calls([line]), micros, error('NOSCRIPT No matching script.')),
  };
}

test('a script is unproven until it has run, regardless of the command and connection', () => {
  const { paceOf, ran } = open();
  expect(paceOf(['EVAL', OWN_SCRIPT, '0'])).toBe('unproven');
  ran(100, ['eval', OWN_SCRIPT, '0']);
  expect(paceOf(['EVAL', OWN_SCRIPT, '0'])).toBe('quick');
  expect(paceOf(['EVALSHA', sha1Hex(OWN_SCRIPT).toUpperCase(), '0'])).toBe('quick');
  expect(paceOf(['EVAL', `${OWN_SCRIPT} `, '0'])).toBe('unproven');
});

test('a quick script that fills a turn makes all scripts unproven again', () => {
  const { paceOf, ran } = open();
  const prepared = [1, 2, 3].map((n) => ['EVAL', `return ${n}`, '0']);
  for (const call of prepared) ran(100, call);
  ran(limits.turnMicrosMax, prepared[0] ?? []);
  expect(prepared.map((call) => paceOf(call))).toEqual(['slow', 'unproven', 'unproven']);
});

test('a script that was not found stays unproven', () => {
  const { paceOf, failed } = open();
  const call = ['EVALSHA', sha1Hex(OWN_SCRIPT), '0'];
  failed(10, call);
  expect(paceOf(call)).toBe('unproven');
  failed(slowMicros, call);
  expect(paceOf(call)).toBe('slow');
});

test('a script that took long counts as slow until it has been quick several times', () => {
  const { paceOf, ran } = open();
  const call = ['EVAL', OWN_SCRIPT, '0'];
  ran(6 * slowMicros, call);
  const paces = [1, 2, 3, 4].map(() => {
    const pace = paceOf(call);
    ran(100, call);
    return pace;
  });
  expect(paces).toEqual(['slow', 'slow', 'slow', 'quick']);
});

test('a call with very many keys does not make its script slow for others', () => {
  const { paceOf, ran } = open();
  const call = ['EVAL', OWN_SCRIPT, '1', 'k'];
  ran(100, call);
  ran(6 * slowMicros, ['EVAL', OWN_SCRIPT, '1000', ...Array.from({ length: 1_000 }, () => 'k')]);
  expect(paceOf(call)).toBe('quick');
});

test('scripts of lock libraries are quick, even after a delay', () => {
  const { paceOf, ran } = open();
  const [{ sha1 } = { sha1: '' }] = knownScripts;
  const call = ['EVALSHA', sha1, '1', 'k', 'me'];
  ran(100 * slowMicros, call);
  expect(paceOf(call)).toBe('quick');
});

test('commands with a key are slow while its value is large', () => {
  const { paceOf, ran } = open();
  const write = ['HSET', 'large', 'field', 'value'];
  expect(paceOf(write)).toBe('quick');
  ran(3 * slowMicros, write);
  expect([paceOf(write), paceOf(['HGET', 'large', 'field'])]).toEqual(['slow', 'slow']);
  expect(paceOf(['HSET', 'small', 'field', 'value'])).toBe('quick');
  ran(100, ['DEL', 'large']);
  expect(paceOf(write)).toBe('slow');
  ran(100, write);
  expect(paceOf(write)).toBe('quick');
});

test('a command that takes long because of its arguments says nothing about its key', () => {
  const { paceOf, ran } = open();
  ran(11 * slowMicros, ['SET', 'k', 'v'.repeat(limits.valueBytesMax)]);
  expect(paceOf(['DEL', 'k'])).toBe('quick');
});

test('a command with very many arguments is slow', () => {
  const { paceOf } = open();
  expect(paceOf(['DEL', 'k'])).toBe('quick');
  expect(paceOf(['DEL', ...Array.from({ length: slowMicros }, () => 'k')])).toBe('slow');
});

test('a command that writes a large value is slow, because every node has to store it', () => {
  const { paceOf } = open();
  expect(paceOf(['SET', 'k', 'v'.repeat(10_000)])).toBe('quick');
  expect(paceOf(['SET', 'k', 'v'.repeat(limits.valueBytesMax)])).toBe('slow');
});

test('a transaction takes as long as its commands together', () => {
  const { paceOf, ran } = open();
  const write = ['SET', 'k', 'v'];
  expect(paceOf(write, write)).toBe('quick');
  expect(paceOf(...Array.from({ length: slowMicros }, () => write))).toBe('slow');
  expect(paceOf(write, ['KEYS', '*'])).toBe('unproven');
  ran(slowMicros, write, ['KEYS', '*']);
  expect(paceOf(write, ['keys', 'a*'])).toBe('slow');
  expect(paceOf(['KEYS', '*'])).toBe('slow');
  expect(paceOf(write)).toBe('quick');
});

test('a transaction with many INFO or SCAN commands is slow, but a single one is quick', () => {
  const { paceOf } = open();
  for (const report of [['INFO'], ['CLIENT', 'LIST'], ['SCAN', '0', 'COUNT', '10000']]) {
    expect(paceOf(report)).toBe('quick');
    expect(paceOf(...new Array<string[]>(10).fill(report))).toBe('slow');
  }
});

test('a transaction from a lock client is quick', () => {
  const { paceOf } = open();
  const [{ sha1 } = { sha1: '' }] = knownScripts;
  const commands = [
    ['GET', 'k'],
    ['EVALSHA', sha1, '1', 'k', 'me'],
    ['PUBLISH', 'channel', 'released'],
    ['PING'],
  ];
  expect(paceOf(...new Array<string[][]>(20).fill(commands).flat())).toBe('quick');
});

test('a transaction that takes long because of its commands says nothing about their keys', () => {
  const { paceOf, ran } = open();
  const writes = ['a', 'b', 'c'].map((key) => ['SET', key, 'v'.repeat(50_000)]);
  ran(2 * slowMicros, ...writes);
  expect(paceOf(['GET', 'a'])).toBe('quick');
  const script = ['EVAL', OWN_SCRIPT, '0'];
  ran(3 * slowMicros, ['GET', 'b'], script);
  expect([paceOf(['GET', 'b']), paceOf(script)]).toEqual(['quick', 'slow']);
});

test('only commands with a key are slow because of a large value', () => {
  const { paceOf, ran } = open();
  for (const key of ['', '3', 'default']) ran(3 * slowMicros, ['HSET', key, 'field', 'value']);
  const others = [['PING'], ['HELLO', '3'], ['AUTH', 'default', 'secret'], ['PUBLISH', '3', 'm']];
  expect(others.map((call) => paceOf(call))).toEqual(others.map(() => 'quick'));
  ran(3 * slowMicros, ['PUBLISH', 'channel', 'message']);
  expect([paceOf(['HGET', '', 'field']), paceOf(['GET', 'channel'])]).toEqual(['slow', 'quick']);
});

test('a report that takes long makes neither other commands nor keys slow', () => {
  const { paceOf, ran } = open();
  ran(5 * slowMicros, ['KLOCKS']);
  ran(5 * slowMicros, ['CLIENT', 'LIST']);
  const lines = [['KLOCKS', '0'], ['CLIENT', 'LIST'], ['PING'], ['GET', 'LIST'], ['CLIENT', 'ID']];
  expect(lines.map((line) => paceOf(line))).toEqual(['slow', 'slow', 'quick', 'quick', 'quick']);
});
