import { createHash } from 'node:crypto';
import { assert } from '../../../src/base/errors.ts';
import { createCommandTable } from '../../../src/commands/command.ts';
import { parseAclFile, type UserMap } from '../../../src/commands/users/users.ts';
import { allCommands } from '../../../src/policies/hooks.ts';

/** The words of a user's line in a users file, by the name of the user. */
export type Rules = ReadonlyMap<string, readonly string[]>;

/** The user of all clients that don't test logins. It may do everything, and never changes. */
export const app = { name: 'app', password: 'app-password' } as const;

/** The users that change, in addition to `default`. */
export const userNames = ['orders', 'billing'] as const;

/** The data to which users gain and lose access: some keys, and the channel with their names. */
export const vault = { db: 14, prefix: 'vault:', channel: '__keyevent@14__:set' } as const;

export const openRules = ['on', 'nopass', '~*', '&*', '+@all'];

/** The users file with which every node starts, however the users have changed since. */
export const firstRules: Rules = new Map([
  ['default', openRules],
  [app.name, ['on', passwordRule(app.password), '~*', '&*', '+@all']],
  ...userNames.map((name) => [name, rulesOf([`${name}-0`], true)] as const),
]);

export const firstUsers = parseUsers(fileOf(firstRules));

/** Every user keeps its own keys and channels. */
export function rulesOf(passwords: readonly string[], hasVault: boolean): readonly string[] {
  const more = hasVault ? [`~${vault.prefix}*`, `&${vault.channel}`] : [];
  return ['on', ...passwords.map(passwordRule), '~own:*', '&inbox:*', ...more, '+@all', '-@admin'];
}

export function passwordRule(password: string): string {
  return `#${sha256Hex(password)}`;
}

export function fileOf(rules: Rules): string {
  return [...rules].map(([name, words]) => `user ${name} ${words.join(' ')}\n`).join('');
}

function parseUsers(text: string): UserMap {
  const meter = { step: () => undefined };
  const users = parseAclFile(text, '', {
    commands: createCommandTable(allCommands),
    sha256Hex,
    meter,
  });
  assert(typeof users !== 'string', 'the users file is valid');
  return users;
}

function sha256Hex(text: string): string {
  return createHash('sha256').update(text, 'latin1').digest('hex');
}
