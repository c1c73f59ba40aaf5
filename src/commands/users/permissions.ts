import { asciiLower, type ByteString } from '../../base/byte-string.ts';
import { Glob } from '../../base/glob.ts';
import type { Meter } from '../../base/meter.ts';
import { isWakeChannel } from '../../base/wake-channel.ts';
import { configurationChannel } from '../../workarounds/stackexchange-redis.ts';
import { type Command, type KeyUse, keysOf, keyUsesOf } from '../command.ts';
import { invalidationChannel } from '../connection/client-tracking.ts';
import { switchMasterChannel } from '../server/discovery.ts';
import { type Category, categoriesOf } from './categories.ts';
import { hasAllKeys, type Selector, type User } from './user.ts';

/** Why a user may not run a command. */
export interface Denial {
  readonly reason: 'command' | 'key' | 'channel';
  /** The name of the command, the key or the channel. */
  readonly object: ByteString;
}

const ranks: Readonly<Record<Denial['reason'], number>> = { command: 0, key: 1, channel: 2 };

/** The rules of a user in a form that is quick to check. */
export class Permissions {
  readonly #selectors: readonly CompiledSelector[];

  constructor(user: User) {
    this.#selectors = [user, ...user.selectors].map((each) => new CompiledSelector(each));
  }

  /**
   * Returns why the user may not run the command, or undefined if one of the selectors allows it.
   * If none does, reports the selector that came closest, as Redis does.
   */
  findDenial(command: Command, args: readonly ByteString[], meter: Meter): Denial | undefined {
    let closest: Denial | undefined;
    for (const selector of this.#selectors) {
      const denial = selector.findDenial(command, args, meter);
      if (denial === undefined) return undefined;
      if (closest === undefined || ranks[denial.reason] >= ranks[closest.reason]) closest = denial;
    }
    return closest;
  }

  /**
   * Returns whether the user may run these commands on all keys for which a script was allowed.
   * Different selectors could allow the script and the commands for different keys.
   */
  allowsInScripts(commands: readonly (Command | undefined)[]): boolean {
    const [only, ...others] = this.#selectors;
    if (only === undefined || others.length > 0) return false;
    return commands.every((command) => command !== undefined && only.allowsCommand(command));
  }

  /** Returns whether the user may read the key. */
  allowsReading(key: ByteString, meter?: Meter): boolean {
    return this.#selectors.some((selector) => selector.allowsKey(key, READ, meter));
  }

  /** @param isPattern whether `name` is a pattern for PSUBSCRIBE */
  allowsSubscription(name: ByteString, isPattern: boolean): boolean {
    if (isOpen(name) && !isPattern) return true;
    return this.#selectors.some((selector) => selector.allowsChannel(name, isPattern));
  }
}

/** Returns undefined if the user may do everything. */
export function permissionsOf(user: User): Permissions | undefined {
  const isUnlimited = [user, ...user.selectors].some(
    (each) => allowsAllCommands(each) && hasAllKeys(each) && each.channels.includes('*'),
  );
  return isUnlimited ? undefined : new Permissions(user);
}

function allowsAllCommands({ commands }: Selector): boolean {
  return commands.length === 1 && commands[0] === '+@all';
}

interface CompiledPattern {
  readonly pattern: ByteString;
  readonly glob: Glob;
}

class CompiledSelector {
  readonly #rules: readonly ByteString[];
  /** Whether each command is allowed with any arguments. Filled when a command is first checked. */
  readonly #commands = new Map<Command, boolean>();
  /** Undefined if all keys are allowed. */
  readonly #keys: readonly (CompiledPattern & Access)[] | undefined;
  /** Undefined if all channels are allowed. */
  readonly #channels: readonly CompiledPattern[] | undefined;

  constructor(selector: Selector) {
    this.#rules = selector.commands;
    const compile = (pattern: ByteString) => ({ pattern, glob: new Glob(pattern) });
    this.#keys = hasAllKeys(selector)
      ? undefined
      : selector.keys.map((each) => ({ ...each, ...compile(each.pattern) }));
    this.#channels = selector.channels.includes('*') ? undefined : selector.channels.map(compile);
  }

  findDenial(command: Command, args: readonly ByteString[], meter: Meter): Denial | undefined {
    const { name } = command;
    if (!this.allowsCommand(command, args[1])) return { reason: 'command', object: name };
    if (this.#keys !== undefined) {
      const uses = keyUsesOf(command, args);
      for (const [at, key] of (keysOf(command, args) ?? []).entries()) {
        const access = accessOf(uses[Math.min(at, uses.length - 1)]);
        if (!this.allowsKey(key, access, meter)) return { reason: 'key', object: key };
      }
    }
    if (this.#channels === undefined) return undefined;
    const isPattern = name === 'psubscribe';
    const denied = channelsOf(command, args).find(
      (channel) => !this.allowsChannel(channel, isPattern, meter),
    );
    return denied === undefined ? undefined : { reason: 'channel', object: denied };
  }

  allowsChannel(name: ByteString, isPattern: boolean, meter?: Meter): boolean {
    if (this.#channels === undefined) return true;
    return this.#channels.some(({ pattern, glob }) =>
      isPattern ? pattern === name : glob.matches(name, meter),
    );
  }

  allowsCommand(command: Command, firstArg?: ByteString): boolean {
    let allowed = this.#commands.get(command);
    if (allowed === undefined) {
      allowed = command.flags.includes('no_auth') || isAllowed(command, this.#rules);
      this.#commands.set(command, allowed);
    }
    if (allowed || firstArg === undefined) return allowed;
    return isAllowed(command, this.#rules, firstArg);
  }

  allowsKey(key: ByteString, { reads, writes }: Access, meter?: Meter): boolean {
    if (this.#keys === undefined) return true;
    for (const pattern of this.#keys) {
      if ((reads && !pattern.reads) || (writes && !pattern.writes)) continue;
      if (pattern.glob.matches(key, meter)) return true;
    }
    return false;
  }
}

/**
 * Returns whether the rules allow the command. The last rule that matches decides.
 *
 * @param firstArg allows rules such as `+select|0` to match; otherwise they don't
 */
function isAllowed(command: Command, rules: readonly ByteString[], firstArg?: ByteString): boolean {
  const { name, subcommands } = command;
  const [container] = name.split('|', 1);
  const categories: ReadonlySet<string> = new Set<Category>(categoriesOf(command));
  const hasFirstArg = firstArg !== undefined && subcommands === undefined && name === container;
  const narrowed = hasFirstArg ? `${name}|${asciiLower(firstArg)}` : name;
  const last = rules.findLast((rule) => {
    const subject = rule.slice(1);
    if (subject.startsWith('@')) return subject === '@all' || categories.has(subject.slice(1));
    return subject === name || subject === container || subject === narrowed;
  });
  return last?.startsWith('+') === true;
}

interface Access {
  readonly reads: boolean;
  readonly writes: boolean;
}

const READ: Access = { reads: true, writes: false };

/** Commands that don't reveal or change the value, such as EXISTS, need either permission. */
function accessOf(use: KeyUse = 'RW access update'): Access {
  return { reads: use.includes('access'), writes: /insert|delete|update/.test(use) };
}

/**
 * Every user may subscribe to these channels. Invalidations only name keys that the user may read,
 * and Sentinel clients and StackExchange.Redis need to learn that a node has failed.
 */
const openChannels: ReadonlySet<ByteString> = new Set([
  invalidationChannel,
  switchMasterChannel,
  configurationChannel,
]);

/** Only the process that has chosen a wake-up channel knows its name. */
function isOpen(channel: ByteString): boolean {
  return openChannels.has(channel) || isWakeChannel(channel);
}

/** Returns the channels or patterns of the command for which the user needs a permission. */
function channelsOf({ name }: Command, args: readonly ByteString[]): readonly ByteString[] {
  switch (name) {
    case 'publish':
    case 'spublish':
      return args.slice(1, 2);
    case 'subscribe':
      return args.slice(1).filter((channel) => !isOpen(channel));
    case 'ssubscribe':
    case 'psubscribe':
      return args.slice(1);
    default:
      return [];
  }
}
