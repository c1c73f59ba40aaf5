import { expect, test } from 'vitest';
import { byteStringOfText } from '../../src/base/byte-string.ts';
import { Config, readSettings, type SettingSources } from '../../src/config/config.ts';
import { rewriteConfig } from '../../src/config/config-file.ts';
import { addPatterns, findMatcher } from '../../src/config/key-patterns.ts';

const keys = ['a:1', 'b:1', 'my lock:1', 'lock:1', 'my', 'größe:1', 'x,y', 'end\\'];

function matchedBy(text: string): readonly string[] {
  return keys.filter((key) => findMatcher(text)?.(byteStringOfText(key)));
}

function read(files: Record<string, string>, environment: SettingSources['environment'] = {}) {
  const readFile = (name: string): string => files[name] ?? '';
  return new Config(readSettings({ flags: { config: 'main' }, environment, readFile }));
}

const matchedIn = (config: Config) => matchedBy(config.text('unique-owners'));

test('without a pattern, there is no matcher', () => {
  expect([findMatcher(''), findMatcher(addPatterns('', ['']))]).toEqual([undefined, undefined]);
});

test('each flag is one pattern, whatever it contains', () => {
  const flags = ['my lock:*', 'end\\', 'größe:?', 'x,y'];
  const text = flags.reduce((earlier, pattern) => addPatterns(earlier, [pattern]), '');
  expect(matchedBy(text)).toEqual(['my lock:1', 'größe:1', 'x,y', 'end\\']);
});

test.for(['“”', '„“', '‘’', '«»'])('a pattern in %s means the pattern inside them', ([a, b]) => {
  const line = `${a}my lock:*${b} ${a}a:*${b}`;
  const inFile = read({ main: `unique-owners ${line}\n` });
  const inVariable = read({}, { FENCEPOST_UNIQUE_OWNERS: line });
  for (const config of [inFile, inVariable])
    expect(matchedIn(config)).toEqual(['a:1', 'my lock:1']);
  expect(matchedBy(addPatterns('', [`${a}my lock:*${b}`]))).toEqual(['my lock:1']);
});

test('the variable and CONFIG SET separate patterns with spaces', () => {
  const config = read({}, { FENCEPOST_UNIQUE_OWNERS: ' a:*  my\\ lock:*\n' });
  expect(matchedIn(config)).toEqual(['a:1', 'my lock:1']);
  expect(config.set([['unique-owners', 'b:* lock:*']])).toBeUndefined();
  expect(matchedIn(config)).toEqual(['b:1', 'lock:1']);
});

test('the lines of a file add up, and an empty value cancels the earlier ones', () => {
  const lines = 'unique-owners a:*\r\nunique-owners b:* "my lock:*"\r\n';
  expect(matchedIn(read({ main: lines }))).toEqual(['a:1', 'b:1', 'my lock:1']);
  expect(matchedIn(read({ main: `${lines}unique-owners ""` }))).toEqual([]);
});

test('CONFIG REWRITE stores a pattern that starts like a comment', () => {
  const main = rewriteConfig('', new Map([['unique-owners', 'a:* #x']]));
  expect(findMatcher(read({ main }).text('unique-owners'))?.('#x')).toBe(true);
});

test.each(['', 'lock:*', 'b:* my\\ lock:* end\\\\'])('CONFIG REWRITE stores %j', (text) => {
  const main = 'include other\nunique-owners größe:*\nunique-owners x,y\n';
  const rewritten = rewriteConfig(main, new Map([['unique-owners', text]]));
  expect(read({ main: rewritten, other: 'unique-owners a:*' }).text('unique-owners')).toBe(text);
});

function warningsFor(text: string): readonly string[] {
  const warnings: string[] = [];
  const flags = { 'guard-locks': addPatterns('', [text]) };
  readSettings({ flags, environment: {}, readFile: () => '', warn: (each) => warnings.push(each) });
  return warnings;
}

test.each(['a:*,b:*', 'a:*, b:*', 'a:* b:*', 'a:*;b:*', '{a,b}:*', '["a:*","b:*"]'])(
  'the pattern %s gets a warning with the spelling of a list',
  (text) => {
    const spelling = "write --guard-locks 'a:*' --guard-locks 'b:*', or 'a:* b:*' in its variable";
    expect(warningsFor(text)).toEqual([expect.stringContaining(spelling)]);
  },
);

test.each(['yes', 'TRUE', 'no'])('the pattern %s gets a warning that shows *', (text) => {
  expect(warningsFor(text)).toEqual([expect.stringContaining("--guard-locks '*'")]);
});

test.each(['', '*', 'my lock:*', 'x\\,y', '\\yes', '{tag}:*', 'a[,;]b', 'a[b', 'end\\'])(
  'the pattern %j gets no warning',
  (text) => expect(warningsFor(text)).toEqual([]),
);
