import { expect, test } from 'vitest';
import {
  COUNTED_KEYS_AFTER_TIMEOUT,
  createCommandTable,
  DESTINATION_AND_COUNTED_KEYS,
  keysOf,
  SpellingMap,
} from '../../src/commands/command.ts';
import { kfence } from '../../src/commands/locks/fence.ts';
import { allCommands } from '../../src/policies/hooks.ts';

test('the session commands that scripts may call need only the caller, except SELECT', () => {
  const all = createCommandTable(allCommands).all.flatMap((each) => each.subcommands ?? each);
  const allowed = all.filter(
    ({ runs, flags }) => runs === 'session' && !flags.includes('noscript'),
  );
  expect(allowed.filter((each) => !each.needsOnlyCaller)).toMatchObject([{ name: 'select' }]);
});

test('looks up names case-insensitively', () => {
  const values = new SpellingMap(new Map([['get', 1]]));
  expect([values.find('get'), values.find('GeT'), values.find('set')]).toEqual([1, 1, undefined]);
});

test('rejects overlong names without a lookup, however long they are', () => {
  const lookups: string[] = [];
  class ObservedMap extends Map<string, number> {
    override get(name: string): number | undefined {
      lookups.push(name);
      return super.get(name);
    }
  }
  const values = new SpellingMap(new ObservedMap([['get', 1]]));
  expect(values.find('x'.repeat(100_000))).toBeUndefined();
  expect(lookups).toEqual([]);
});

test.each([
  ['BLMPOP 0 2 a b LEFT', COUNTED_KEYS_AFTER_TIMEOUT, ['a', 'b']],
  ['ZUNIONSTORE d 2 a b WEIGHTS 1 2', DESTINATION_AND_COUNTED_KEYS, ['d', 'a', 'b']],
  ['ZUNIONSTORE d 3 a b', DESTINATION_AND_COUNTED_KEYS, undefined],
  ['ZUNIONSTORE d 0 a', DESTINATION_AND_COUNTED_KEYS, undefined],
])('finds the keys of %s', (line, keys, expected) => {
  expect(keysOf({ ...kfence, keys }, line.split(' '))).toEqual(expected);
});
