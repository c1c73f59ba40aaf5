import { expect, test } from 'vitest';
import { createLogger } from '../../src/server/logging.ts';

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
  expect(written[0]).toContain(' key="ä\\n\\u001b\\u009b\\u2028"\n');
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
