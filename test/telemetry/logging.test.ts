import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { decodeText, displayText, quoteText } from '../../src/base/lossless-text.ts';
import { createLogger } from '../../src/telemetry/logging.ts';
import { anyBytes, bytesIn, invisible } from '../harness/any-bytes.ts';
import { seedOf } from '../seed.ts';

function lines(format: string, level = 'info') {
  const written: string[] = [];
  return { written, log: createLogger({ level, format, write: (line) => written.push(line) }) };
}

test('a log line in text format contains the time, level, message and details', () => {
  const { written, log } = lines('text');
  log.info({ port: 7379, where: 'a b' }, 'ready');
  const time = '[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:.]+Z';
  expect(written).toHaveLength(1);
  expect(written[0]).toMatch(new RegExp(`^${time} info {2}ready port=7379 where="a b"\\n$`));
});

test('the text format escapes control characters in details', () => {
  const { written, log } = lines('text');
  log.warn({ key: 'ä\n\x1b\x9b\u2028' }, 'careful');
  expect(written[0]).toContain(' key="ä\\n\\x1b\\xc2\\x9b\\xe2\\x80\\xa8"\n');
});

test('the stack trace of an error follows its log line', () => {
  const { written, log } = lines('text');
  log.error(new Error('broken'), 'it failed');
  const [first, second] = written[0]?.split('\n') ?? [];
  expect(first).toMatch(/ error it failed$/);
  expect(second).toBe('Error: broken');
});

test('the JSON format writes one object per line', () => {
  const { written, log } = lines('json');
  log.warn({ port: 1 }, 'careful');
  expect(JSON.parse(written[0] ?? '')).toMatchObject({ level: 'warn', msg: 'careful', port: 1 });
});

test("lines below the log level aren't written, and the level can be changed", () => {
  const { written, log } = lines('text', 'warn');
  log.info('quiet');
  log.level = 'debug';
  log.debug('loud');
  expect(written.map((line) => line.split(' ').at(-1))).toEqual(['loud\n']);
});

test('a message or stack trace with line breaks cannot look like another log line', () => {
  const { written, log } = lines('text');
  log.error(new Error('a\nb\x1b'), 'one\ntwo\u202e');
  expect(written[0]).toContain(' error one\n  two\\xe2\\x80\\xae\nError: a\n  b\\x1b\n    at ');
});

test('any bytes in a message or a detail are escaped, and can be recovered', async () => {
  const check = (bytes: string): void => {
    const text = decodeText(bytes);
    const [json, plain] = ['json', 'text'].map((format) => {
      const { written, log } = lines(format);
      log.warn({ source: 'script', key: text }, text);
      const line = written.join('').slice(0, -1);
      expect(line).not.toMatch(invisible);
      return line;
    });
    const fields = JSON.parse(json ?? '');
    expect([bytesIn(fields, 'msg'), bytesIn(fields, 'key')]).toEqual([bytes, bytes]);
    const rest = plain?.replace(/^\S+ warn {2}/, '');
    expect(rest).toBe(`${displayText(text)} source="script" key=${quoteText(text)}`);
  };
  await fc.assert(fc.property(anyBytes, check), { seed: seedOf(), numRuns: 1_000 });
});
