import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import {
  type ArgumentDoc,
  type Command,
  createCommandTable,
} from '../../../src/commands/command.ts';
import type { SessionContext } from '../../../src/commands/context.ts';
import { categories } from '../../../src/commands/users/categories.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { bulks, encodeReply, error, NULL, type Reply } from '../../../src/resp/reply.ts';
import { Connection } from '../../harness/connection.ts';
import { type PlainReply, parseReply } from '../../harness/replies.ts';
import { lacks } from '../../harness/requirements.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

const every: readonly Command[] = createCommandTable(allCommands).all.flatMap((command) => [
  command,
  ...(command.subcommands ?? []),
]);

describe('command metadata', () => {
  test('names are unique and lowercase, and subcommands include their container', () => {
    expect(new Set(every.map(({ name }) => name)).size).toBe(every.length);
    for (const command of allCommands) {
      expect(command.name).toMatch(/^[a-z_.]+$/);
      for (const { name } of command.subcommands ?? []) {
        expect(name).toMatch(new RegExp(`^${command.name}\\|[a-z-]+$`));
      }
    }
  });

  test('summaries are short sentences', () => {
    for (const { name, summary } of every) {
      expect(summary, name).toMatch(/^[A-Z0-9][^\n]+\.$/);
      expect(summary.length, name).toBeLessThanOrEqual(100);
    }
  });

  test('the documented arguments match the arity of the command, if it is fixed', () => {
    for (const { name, arity, arguments: documented, subcommands } of every) {
      if (arity < 0 || subcommands !== undefined) continue;
      const words = name.split('|').length;
      expect(wordsOf(documented) + words, name).toBe(arity);
    }
  });

  test('a command requested thousands of times shares one reply object', () => {
    const [info] = replies(['COMMAND', 'INFO', ...Array(1000).fill('client')]);
    expect(new Set(info?.kind === 'array' ? info.items : []).size).toBe(1);
    const [docs, again] = replies(['COMMAND', 'DOCS', 'client', 'CLIENT'], ['COMMAND', 'DOCS']);
    expect(docs?.kind === 'map' && docs.entries.length).toBe(1);
    expect(again?.kind === 'map' && again.entries).toContain(
      docs?.kind === 'map' && docs.entries[0],
    );
  });

  test('the table is case-insensitive, and finds subcommands by their container', () => {
    const table = createCommandTable(allCommands);
    expect(table.find(['gEt', 'k'])?.name).toBe('get');
    expect(table.find(['OBJECT', 'Encoding', 'k'])?.name).toBe('object|encoding');
    expect(table.find(['OBJECT'])?.name).toBe('object');
    expect(table.find(['OBJECT', 'nothing'])).toBeUndefined();
    expect(table.find(['nothing'])).toBeUndefined();
    expect(table.find([])).toBeUndefined();
    expect(table.findByName('constructor')).toBeUndefined();
    expect(table.all.map(({ name }) => name)).toEqual(allCommands.map(({ name }) => name).sort());
  });
});

test('GETKEYS finds the keys between the values of MSETEX, and no keys in SPUBLISH', () => {
  const calls = ['MSETEX 2 a 1 b 2 NX', 'MSETEX 3 a 1 b 2', 'SPUBLISH a m'];
  const found = calls.map((call) => replies(['COMMAND', 'GETKEYS', ...call.split(' ')])[0]);
  expect(found).toEqual([
    bulks(['a', 'b']),
    error('ERR Invalid arguments specified for command'),
    error('ERR The command has no key arguments'),
  ]);
});

/** Runs COMMAND requests. They need only the command table. */
function replies(...requests: readonly (readonly string[])[]): readonly (Reply | undefined)[] {
  const commands = createCommandTable(allCommands);
  return requests.map((args) => {
    const command = commands.find(args);
    if (command?.runs !== 'session') return undefined;
    return command.execute({ commands } as SessionContext, args);
  });
}

const names = every.map(({ name }) => name);

describe.skipIf(lacks('redis-7.0'))('COMMAND compared with redis-server 7.0', () => {
  let server: ServerProcess;
  let redis: Connection;

  beforeAll(async () => {
    server = await startServer({ kind: 'redis' });
    redis = await Connection.open(server.port);
  });

  afterAll(async () => {
    redis?.close();
    await server?.stop();
  });

  /**
   * Sends a COMMAND request to both servers. Returns the items of Fencepost's reply, then those of
   * the reply from Redis.
   */
  async function ask(...args: readonly string[]): Promise<readonly (readonly PlainReply[])[]> {
    const request = ['COMMAND', ...args];
    const [own = NULL] = replies(request);
    const theirs = await redis.sendRaw(...request);
    return [encodeReply(own, 2), theirs].map((bytes) => itemsOf(parseReply(bytes)));
  }

  test('INFO returns the same metadata for all shared commands', async () => {
    const [own = [], theirs = []] = await ask('INFO', ...names);
    expect(theirs.filter((info) => info !== null).length).toBeGreaterThan(120);
    for (const [at, name] of names.entries()) {
      if (theirs[at] !== null) expect(normalize(own[at]), name).toEqual(normalize(theirs[at]));
    }
  });

  const filters = [
    ...['', 'MODULE x', 'PATTERN *', 'PATTERN con*', 'PATTERN *|GET*'],
    ...categories.filter((category) => category !== 'lock').map((category) => `ACLCAT ${category}`),
  ];

  test.each(filters)('LIST returns the same shared commands: %s', async (filter) => {
    const [, known = []] = await ask('LIST');
    const filterBy = filter === '' ? [] : ['FILTERBY', ...filter.split(' ')];
    const [own = [], theirs = []] = await ask('LIST', ...filterBy);
    const shared = own.filter((name) => known.includes(name));
    expect(shared.sort()).toEqual(theirs.filter((name) => names.includes(`${name}`)).sort());
  });

  const calls = [
    ...['GET a', 'SET a b', 'SET a b get', 'SET a b EX get', 'GETEX a', 'GETDEL a', 'DEL a b'],
    ...['EVAL x 2 a b c', 'EVALSHA_RO x 1 a', 'RENAME a b', 'RENAMENX a b', 'MSET a 1 b 2'],
    ...['MSETNX a 1', 'WATCH a', 'TOUCH a', 'OBJECT IDLETIME a', 'MEMORY USAGE a', 'APPEND a b'],
  ];

  test.each(calls)('GETKEYSANDFLAGS returns the same for %s', async (call) => {
    const [own, theirs] = await ask('GETKEYSANDFLAGS', ...call.split(' '));
    expect(own).toEqual(theirs);
  });
});

/**
 * These commands have no request policies, because any node answers them for the whole cluster.
 * With the policies from Redis, clients would ask every node and count keys several times.
 */
const withoutPolicies = new Set([
  ...['dbsize', 'flushall', 'flushdb', 'keys', 'randomkey', 'wait'],
  ...['script|exists', 'script|flush', 'script|kill', 'script|load'],
]);

/** Scripts may call these commands in Redis 8 and Valkey 9, but not in Redis 7.0. */
const allowedInScripts = new Set([
  ...['blmove', 'blpop', 'brpop', 'brpoplpush', 'bzpopmax', 'bzpopmin', 'wait'],
]);

/** This command always returns the same error, so it has no tips. */
const unsupported = 'cluster|bumpepoch';

/**
 * Makes the replies to COMMAND INFO comparable: sorts their sets, and removes notes and
 * subcommands.
 */
function normalize(info: PlainReply | undefined): object {
  const [name, arity, flags, first, last, step, categoryNames, tips, keys] = itemsOf(info);
  const isCompared = (tip: string): boolean =>
    !(withoutPolicies.has(`${name}`) && /^re(quest|sponse)_policy/.test(tip));
  return {
    arity,
    flags: sorted(flags).filter((flag) => flag !== 'noscript' || !allowedInScripts.has(`${name}`)),
    positions: [first, last, step],
    categories: sorted(categoryNames),
    tips: name === unsupported ? [] : sorted(tips).filter(isCompared),
    keys: itemsOf(keys).map((key) => {
      const fields = itemsOf(key);
      return fields[0] === 'notes' ? fields.slice(2) : fields;
    }),
  };
}

function sorted(set: PlainReply | undefined): readonly string[] {
  return itemsOf(set).map(String).sort();
}

function itemsOf(reply: PlainReply | undefined): readonly PlainReply[] {
  return Array.isArray(reply) ? reply : [];
}

/** Returns the number of words that the documented arguments take up in a request. */
function wordsOf(documented: readonly ArgumentDoc[]): number {
  let count = 0;
  for (const { type, token, arguments: inner = [] } of documented) {
    if (type === 'pure-token') count += 1;
    else if (type === 'oneof') count += wordsOf(inner.slice(0, 1));
    else if (type === 'block') count += wordsOf(inner);
    else count += token === undefined ? 1 : 2;
  }
  return count;
}
