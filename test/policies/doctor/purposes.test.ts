import { expect, test } from 'vitest';
import { type Command, hasKeys, keyUsesOf, purposeOf } from '../../../src/commands/command.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { Clinic, RANDOM_A, RANDOM_B } from './clinic.ts';

const collectionGroups: readonly string[] = ['hash', 'list', 'set', 'sorted-set'];

function lacksPurpose(command: Command): boolean {
  const usesKeys = command.runs === 'keys' && hasKeys(command);
  const writesKey = usesKeys && !command.flags.includes('readonly');
  return writesKey && !collectionGroups.includes(command.group) && command.purpose === undefined;
}

const commands = allCommands.flatMap((command) => command.subcommands ?? command);

test('every command that writes a key states its purpose, unless it edits a collection', () => {
  expect(commands.filter(lacksPurpose).map(({ name }) => name)).toEqual([]);
});

test('a command that deletes keys and states no purpose is noticed', () => {
  const removers = commands.filter((command) => keyUsesOf(command).includes('RM delete'));
  expect(removers.length).toBeGreaterThan(0);
  for (const { purpose: _, ...command } of removers) expect(lacksPurpose(command)).toBe(true);
});

test.each([
  ['EVAL_RO', 'none'],
  ['HDEL', 'edit'],
  ['TTL', 'none'],
  ['PING', 'none'],
])('the purpose of %s follows from its record', (name, purpose) => {
  const command = commands.find((each) => each.name === name.toLowerCase());
  expect(command && purposeOf(command, [name])).toBe(purpose);
});

test.each([
  ...['DEL k', 'UNLINK k', 'GETDEL k', 'DELEX k'].map((line) => [line, 'tried to release']),
  ...['PEXPIRE k 900', 'EXPIRE k 9', 'PERSIST k', 'GETEX k PX 900', 'GETEX k PERSIST'].map(
    (line) => [line, 'extend'],
  ),
])('a late holder is found by %s on the free key', (line, verb) => {
  const clinic = new Clinic().handOver('k', [RANDOM_A, RANDOM_B]);
  clinic.mailer.say('DEL k');
  clinic.billing.say(line);
  expect(clinic.summary()).toEqual(['late-holder billing 1']);
  expect(clinic.messages[0]).toContain(verb);
});

test.each(['GETEX k', `DELEX k IFEQ ${RANDOM_B}`, 'TTL k'])(
  '%s on the free key is neither a late release nor a late extension',
  (line) => {
    const clinic = new Clinic().handOver('k', [RANDOM_A, RANDOM_B]);
    clinic.mailer.say('DEL k');
    clinic.billing.say(line);
    expect(clinic.summary()).toEqual([]);
  },
);

test('DELEX takes a lock away that is a hash', () => {
  const acquire =
    "if redis.call('exists',KEYS[1])==0 then redis.call('hset',KEYS[1],ARGV[1],1) " +
    "redis.call('pexpire',KEYS[1],1000) end";
  const clinic = new Clinic();
  clinic.billing.eval(acquire, `k ${RANDOM_A}`);
  clinic.wait(1_500).mailer.eval(acquire, `k ${RANDOM_B}`);
  expect(clinic.billing.say('DELEX k')).toBe(1);
  expect(clinic.summary()).toEqual(['lock-taken-away billing 1 !']);
});

test.each(['MSETNX {k}x v k v', 'MSETEX 2 {k}x v k v NX'])(
  'a cache that is filled with %s causes no finding',
  (line) => {
    const clinic = new Clinic();
    for (const client of [clinic.billing, clinic.mailer]) client.say('MGET {k}x k');
    for (const client of [clinic.billing, clinic.mailer]) client.say(line);
    expect(clinic.mailer.say('SETNX k v')).toBe(0);
    expect(clinic.summary()).toEqual([]);
  },
);
