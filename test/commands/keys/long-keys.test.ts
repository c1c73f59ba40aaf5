import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { refuseLongArguments } from '../../../src/commands/size-limits.ts';
import { Watches } from '../../../src/keyspace/watches.ts';
import { allCommands } from '../../../src/policies/hooks.ts';

const longKey = 'k'.repeat(limits.keyBytesMax + 1);

test('the commands that may write and accept a long key are known not to create it', () => {
  const accepting = allCommands
    .filter(({ flags, keys }) => flags.includes('write') && (keys.first > 0 || keys.countAt))
    .filter((command) => {
      const keys = [1, 2, 3].map((at) => (at === command.keys.countAt ? '1' : longKey));
      return refuseLongArguments(command, [command.name, ...keys, 'x']) === undefined;
    });
  expect(accepting.map(({ name }) => name).sort()).toEqual(
    [
      ...['del', 'delex', 'delifeq', 'getdel', 'unlink', 'kforce', 'kmunlock', 'kunlock'],
      ...['expire', 'expireat', 'getex', 'kextend', 'persist', 'pexpire', 'pexpireat'],
      ...['lmpop', 'lpop', 'lrem', 'ltrim', 'rpop'],
    ].sort(),
  );
});

test('a long key is watched only if it exists', () => {
  const watches = new Watches();
  expect(watches.add(0, longKey, false)).toBe(watches.version(0, longKey));
  expect([...watches.keysOf(0)]).toEqual([]);
  const version = watches.add(1, longKey, true);
  watches.touch(1, longKey, 0);
  expect(watches.version(1, longKey)).not.toBe(version);
});
