import { asciiLower, type ByteString } from '../../base/byte-string.ts';
import type { Meter } from '../../base/meter.ts';
import { type CommandTable, findByFullName } from '../command.ts';
import { isOnlyInRedis } from '../redis-names.ts';
import { categories } from './categories.ts';

/** What a user may do, according to the rules of one ACL selector. */
export interface Selector {
  /** The rules for commands. The first one is `+@all` or `-@all`, and the last match decides. */
  readonly commands: readonly ByteString[];
  readonly keys: readonly KeyPattern[];
  /** Patterns of channels. */
  readonly channels: readonly ByteString[];
}

export interface KeyPattern {
  readonly pattern: ByteString;
  readonly reads: boolean;
  readonly writes: boolean;
}

/**
 * An ACL user (redis.io/docs/management/security/acl). The rules outside parentheses are the user's
 * own selector, and `selectors` has the others. A command is allowed if any selector allows it.
 *
 * Partition 0 stores each user as JSON, see `userDb`.
 */
export interface User extends Selector {
  readonly isOn: boolean;
  /** Whether every password is accepted. */
  readonly noPassword: boolean;
  /** SHA-256 hashes in lower-case hexadecimal. */
  readonly passwords: readonly ByteString[];
  readonly selectors: readonly Selector[];
}

const EMPTY_SELECTOR: Selector = { commands: ['-@all'], keys: [], channels: [] };

/** A new user may do nothing and can't log in. */
export const NEW_USER: User = {
  isOn: false,
  noPassword: false,
  passwords: [],
  ...EMPTY_SELECTOR,
  selectors: [],
};

const ALL_KEYS: Selector['keys'] = [{ pattern: '*', reads: true, writes: true }];

/** The user `default` before anybody changes it. */
export const FIRST_USER: User = {
  ...NEW_USER,
  isOn: true,
  noPassword: true,
  commands: ['+@all'],
  keys: ALL_KEYS,
  channels: ['*'],
};

/** Whether a rule outside parentheses has already allowed all keys. */
export function hasAllKeys({ keys }: Selector): boolean {
  return keys.some(({ pattern, reads, writes }) => pattern === '*' && reads && writes);
}

/** A rule that can't be applied, and the reason in Redis' wording. */
export interface InvalidRule {
  readonly rule: ByteString;
  readonly problem: ByteString;
}

export interface RuleContext {
  readonly commands: CommandTable;
  /** Returns the SHA-256 hash in lower-case hexadecimal. */
  readonly sha256Hex: (bytes: ByteString) => ByteString;
  readonly meter: Meter;
}

export const UNKNOWN_COMMAND = 'Unknown command or category name in ACL';
export const SYNTAX = 'Syntax error';
const FIRST_ARG = 'Allowing first-arg of a subcommand is not supported';
const NO_SUCH_PASSWORD = 'The password you are trying to remove from the user does not exist';
const NOT_A_HASH =
  'The password hash must be exactly 64 characters and contain only lowercase hexadecimal ' +
  'characters';
const AFTER_ALL_KEYS =
  "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have " +
  "any effect. Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS =
  "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not " +
  "have any effect. Try 'resetchannels' to start with an empty list of channels";

/** The characters that C's `isspace` accepts. `\s` would also match parts of UTF-8 characters. */
const spaces = /[ \t\n\v\f\r]+/;

const spacesOrNul = /[ \t\n\v\f\r\0]/;

/** Whether the text can't be a name or a pattern, because ACL files separate rules by spaces. */
export function hasSpaces(text: ByteString): boolean {
  return spacesOrNul.test(text);
}

/** Applies the rules of ACL SETUSER in order. A new user has no permissions and no password. */
export function changeUser(
  user: User | undefined,
  rules: readonly ByteString[],
  context: RuleContext,
): User | InvalidRule {
  let changed = user ?? NEW_USER;
  for (const rule of rules) {
    // A rule copies the list that it changes.
    const { passwords, commands, keys, channels, selectors } = changed;
    const ruleCount = commands.length + keys.length + channels.length;
    context.meter.step(1 + passwords.length + ruleCount + selectors.length);
    const next = applyRule(changed, rule, context);
    if (typeof next === 'string') return { rule, problem: next };
    changed = next;
  }
  return changed;
}

/**
 * Joins the rules of each selector: clients may send `(+get ~a)` as one argument or as several.
 *
 * @returns the first argument of a selector that has no closing parenthesis, as a string
 */
export function joinSelectors(rules: readonly ByteString[]): readonly ByteString[] | ByteString {
  const joined: ByteString[] = [];
  let open: ByteString[] = [];
  for (const rule of rules) {
    if (open.length > 0 || (rule.startsWith('(') && !rule.endsWith(')'))) open.push(rule);
    else joined.push(rule);
    if (open.length === 0 || !rule.endsWith(')')) continue;
    joined.push(open.join(' '));
    open = [];
  }
  return open[0] ?? joined;
}

/** @returns the reason if the rule is invalid */
function applyRule(user: User, rule: ByteString, context: RuleContext): User | ByteString {
  switch (asciiLower(rule)) {
    case '':
    // These rules are for RESTORE, which doesn't exist here.
    case 'skip-sanitize-payload':
    case 'sanitize-payload':
      return user;
    case 'on':
      return { ...user, isOn: true };
    case 'off':
      return { ...user, isOn: false };
    case 'nopass':
      return { ...user, noPassword: true, passwords: [] };
    case 'resetpass':
      return { ...user, noPassword: false, passwords: [] };
    case 'clearselectors':
      return { ...user, selectors: [] };
    case 'reset':
      return NEW_USER;
    default:
  }
  if (isPasswordRule(rule)) return applyPassword(user, rule, context);
  if (rule.startsWith('(') && rule.endsWith(')')) {
    let selector = EMPTY_SELECTOR;
    for (const inner of rule.slice(1, -1).split(spaces)) {
      if (inner === '') continue;
      const { commands, keys, channels } = selector;
      context.meter.step(1 + commands.length + keys.length + channels.length);
      const next = changeSelector(selector, inner, context.commands);
      if (typeof next === 'string') return next;
      selector = next;
    }
    return { ...user, selectors: [...user.selectors, selector] };
  }
  const selector = changeSelector(user, rule, context.commands);
  return typeof selector === 'string' ? selector : { ...user, ...selector };
}

/** Whether the rule adds or removes a password. */
export function isPasswordRule(rule: ByteString): boolean {
  return /^[><#!]/.test(rule);
}

/** Adds a password (`>password` or `#hash`) or removes it (`<password` or `!hash`). */
function applyPassword(
  user: User,
  rule: ByteString,
  { sha256Hex }: RuleContext,
): User | ByteString {
  const isHash = rule.startsWith('#') || rule.startsWith('!');
  const hash = isHash ? rule.slice(1) : sha256Hex(rule.slice(1));
  if (!/^[0-9a-f]{64}$/.test(hash)) return NOT_A_HASH;
  const others = user.passwords.filter((each) => each !== hash);
  if (rule.startsWith('<') || rule.startsWith('!')) {
    return others.length < user.passwords.length
      ? { ...user, passwords: others }
      : NO_SUCH_PASSWORD;
  }
  const passwords = others.length < user.passwords.length ? user.passwords : [...others, hash];
  return { ...user, noPassword: false, passwords };
}

function changeSelector(
  { commands, keys, channels }: Selector,
  rule: ByteString,
  table: CommandTable,
): Selector | ByteString {
  const selector = { commands, keys, channels };
  switch (asciiLower(rule)) {
    case 'allkeys':
    case '~*':
      return { ...selector, keys: ALL_KEYS };
    case 'resetkeys':
      return { ...selector, keys: [] };
    case 'allchannels':
    case '&*':
      return { ...selector, channels: ['*'] };
    case 'resetchannels':
      return { ...selector, channels: [] };
    case 'allcommands':
    case '+@all':
      return { ...selector, commands: ['+@all'] };
    case 'nocommands':
    case '-@all':
      return { ...selector, commands: ['-@all'] };
    // Valkey writes `alldbs` for every user. Redis' commands for arrays don't exist here.
    case 'alldbs':
    case '+@array':
    case '-@array':
      return selector;
    default:
  }
  if (/^(db=|resetdbs$)/i.test(rule))
    return "A user can't be limited to databases; use key patterns";
  switch (rule[0]) {
    case '~':
    case '%':
      return addKeyPattern(selector, rule);
    case '&':
      if (channels.includes('*')) return AFTER_ALL_CHANNELS;
      if (hasSpaces(rule)) return SYNTAX;
      return { ...selector, channels: [...new Set(channels).add(rule.slice(1))] };
    case '+':
    case '-': {
      const problem = findCommandProblem(rule, table);
      return problem ?? { ...selector, commands: addCommandRule(commands, asciiLower(rule)) };
    }
    default:
      return SYNTAX;
  }
}

/** `~pattern`, `%R~pattern`, `%W~pattern` or `%RW~pattern` */
function addKeyPattern(selector: Selector, rule: ByteString): Selector | ByteString {
  if (hasAllKeys(selector)) return AFTER_ALL_KEYS;
  const [prefix, access = 'rw'] = /^(?:~|%(r|w|rw|wr)~)/i.exec(rule) ?? [];
  if (prefix === undefined || hasSpaces(rule)) return SYNTAX;
  const pattern = rule.slice(prefix.length);
  const known = selector.keys.find((each) => each.pattern === pattern);
  const added = {
    pattern,
    reads: known?.reads === true || /r/i.test(access),
    writes: known?.writes === true || /w/i.test(access),
  };
  // `%RW~*` replaces all other patterns, as `~*` does.
  if (pattern === '*' && added.reads && added.writes) return { ...selector, keys: ALL_KEYS };
  if (known === undefined) return { ...selector, keys: [...selector.keys, added] };
  return { ...selector, keys: selector.keys.map((each) => (each === known ? added : each)) };
}

/** Returns why `+name`, `-name` or a category is invalid, if it is. */
function findCommandProblem(rule: ByteString, table: CommandTable): ByteString | undefined {
  const name = asciiLower(rule.slice(1));
  if (isOnlyInRedis(table, name)) return undefined;
  if (name.startsWith('@')) {
    return categories.some((category) => `@${category}` === name) ? undefined : UNKNOWN_COMMAND;
  }
  if (findByFullName(table, name) !== undefined) return undefined;
  // `+select|0` allows a command with this first argument only.
  const at = name.lastIndexOf('|');
  const command = at === -1 ? undefined : findByFullName(table, name.slice(0, at));
  if (command === undefined || rule.startsWith('-')) return UNKNOWN_COMMAND;
  if (command.name.includes('|')) return FIRST_ARG;
  if (at === name.length - 1) return SYNTAX;
  return command.subcommands === undefined ? undefined : UNKNOWN_COMMAND;
}

/** Adds a rule for commands, which replaces earlier rules for the same name or its subcommands. */
function addCommandRule(rules: readonly ByteString[], added: ByteString): readonly ByteString[] {
  const name = added.slice(1);
  const isReplaced = (rule: ByteString): boolean => {
    const other = rule.slice(1);
    return other === name || other.startsWith(`${name}|`);
  };
  return [...rules.filter((rule, at) => at === 0 || !isReplaced(rule)), added];
}

/** Returns the rules that create the user, as ACL LIST shows them. */
export function describeUser(user: User): ByteString {
  return [
    ...flagsOf(user),
    ...user.passwords.map((hash) => `#${hash}`),
    describeSelector(user),
    ...user.selectors.map((selector) => `(${describeSelector(selector)})`),
  ].join(' ');
}

/** Like `describeUser`, for comparisons: the order of the passwords has no meaning. */
export function sortedRulesOf(user: User): ByteString {
  return describeUser({ ...user, passwords: user.passwords.toSorted() });
}

export function flagsOf({ isOn, noPassword }: User): readonly ByteString[] {
  return [isOn ? 'on' : 'off', ...(noPassword ? ['nopass'] : [])];
}

function describeSelector(selector: Selector): ByteString {
  const channels = describeChannels(selector);
  return [
    ...selector.keys.map(describeKeyPattern),
    ...(channels === '&*' ? [] : ['resetchannels']),
    ...(channels === '' ? [] : [channels]),
    ...selector.commands,
  ].join(' ');
}

export function describeKeyPattern({ pattern, reads, writes }: KeyPattern): ByteString {
  if (reads && writes) return `~${pattern}`;
  return `${reads ? '%R' : '%W'}~${pattern}`;
}

export function describeChannels({ channels }: Selector): ByteString {
  return channels.map((pattern) => `&${pattern}`).join(' ');
}
