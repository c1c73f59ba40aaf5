import { type ErrorInfo, errorCodes } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import type { ArgumentDoc, Command, CommandGroup } from '../../src/commands/command.ts';
import type { ChosenSetting } from '../../src/config/config-table.ts';
import type { MetricInfo } from '../../src/telemetry/metrics.ts';

/** Returns the list for `docs/reference/settings.md`. */
export function settingsList(settings: readonly ChosenSetting[]): string {
  return list(
    settings.map(({ name, flag, placeholder, summary, initial, changes }) => [
      `--${flag} <${placeholder}>`,
      `${summary}.`,
      initial === '' ? '' : `The default is \`${initial}\`.`,
      name === flag ? '' : `The command \`CONFIG\` calls this setting \`${name}\`.`,
      changes === 'live' ? 'You can change this setting with `CONFIG SET`.' : '',
    ]),
  );
}

/** Returns the table for `docs/reference/metrics.md`. */
export function metricsTable(metrics: Readonly<Record<string, MetricInfo>>): string {
  const rows = Object.entries(metrics).map(([name, { type, help, label }]) => [
    label === undefined ? `\`${name}\`` : `\`${name}{${label}}\``,
    type,
    help,
  ]);
  return table(['metric', 'type', 'meaning'], rows);
}

/** Returns the table of operating errors for `docs/reference/errors.md`. */
export function errorTable(): string {
  const infos: readonly (readonly [string, ErrorInfo])[] = Object.entries(errorCodes);
  const rows = infos.map(([code, { cause, remedy }]) => [`\`${code}\``, cause, remedy]);
  return table(['code', 'cause', 'remedy'], rows);
}

const titles: Readonly<Record<CommandGroup, string>> = {
  lease: 'Locks',
  string: 'Strings',
  hash: 'Hashes',
  list: 'Lists',
  set: 'Sets',
  'sorted-set': 'Sorted sets',
  generic: 'Keys',
  scripting: 'Scripts',
  transactions: 'Transactions',
  pubsub: 'Publish and subscribe',
  connection: 'Connections',
  server: 'Server and cluster',
  cluster: 'Redis Cluster',
};

/** These differ from Redis 7.0 in their options or effect. */
const differing = new Set(['publish', 'set', 'spublish', 'type', 'wait']);

/** Returns the sections for `docs/reference/commands.md`, one per command group. */
export function commandTables(commands: readonly Command[]): string {
  return Object.entries(titles)
    .flatMap(([group, title]) => {
      const members = commands.filter((command) => command.group === group);
      if (members.length === 0) return [];
      const names = members.filter(isAsInRedis).map(({ name }) => `\`${name.toUpperCase()}\``);
      const rows = members.filter((command) => !isAsInRedis(command)).map(commandRow);
      return [
        `## ${title}\n`,
        ...(names.length === 0
          ? []
          : [`These commands work as in Redis 7.0: ${names.join(', ')}.\n`]),
        ...(rows.length === 0 ? [] : [list(rows)]),
      ];
    })
    .join('\n');
}

/** Returns whether the documentation of Redis 7.0 describes the command well enough. */
function isAsInRedis({ name, group, since, subcommands = [] }: Command): boolean {
  if (group === 'server' || group === 'cluster' || subcommands.length > 0) return false;
  return /^([1-6]\.|7\.0\.)/.test(since) && !differing.has(name);
}

function commandRow(command: Command): readonly string[] {
  const { name, summary, group, subcommands = [] } = command;
  const syntax = [name.toUpperCase(), ...command.arguments.map(syntaxOf)].join(' ');
  const names = subcommands.map((each) => each.name.slice(name.length + 1).toUpperCase());
  const listed = group === 'cluster' ? [] : names.filter((each) => each !== 'HELP');
  const more = listed.map((each) => `\`${each}\``).join(', ');
  const lead = listed.length === 1 ? 'Its only subcommand is' : 'Its subcommands are';
  return [syntax, summary, more === '' ? '' : `${lead} ${more}.`];
}

function syntaxOf(argument: ArgumentDoc): string {
  const once = bareSyntaxOf(argument);
  const text = argument.multiple === true ? `${once} …` : once;
  return argument.optional === true ? `[${text}]` : text;
}

function bareSyntaxOf({ type, name, token, arguments: inner = [] }: ArgumentDoc): string {
  const lead = token === undefined ? '' : `${token} `;
  if (type === 'pure-token') return token ?? name.toUpperCase();
  if (type === 'oneof') return `${lead}${inner.map(syntaxOf).join(' | ')}`;
  if (type === 'block') return `${lead}${inner.map(syntaxOf).join(' ')}`;
  return `${lead}${name}`;
}

/** Returns the tables for `docs/reference/limits.md`: limits that users and operators can reach. */
export function limitTables(): string {
  return Object.entries(limitRows)
    .map(
      ([title, rows]) =>
        `## ${title}\n\n${table(['what is limited', 'limit', 'beyond the limit'], rows)}`,
    )
    .join('\n');
}

const refused = 'The client gets an error.';
const undone = 'The server undoes the request, and the client gets an error.';
const closed = 'The server closes the connection.';
const paused = 'The node stops reading from a connection until it has answered earlier commands.';
const notUnique = 'The library gets the lock through its first node, but not through the others.';
const forgotten = 'The node forgets some leases of the keys that expire most often.';

const limitRows: Readonly<Record<string, readonly (readonly string[])[]>> = {
  'Keys and requests': [
    ['The length of a key, channel or pattern', bytes(limits.keyBytesMax), refused],
    ['The length of an element of a hash or set', bytes(limits.keyBytesMax), refused],
    [
      'The length of [a key from an earlier release](old-upgrades.md#long-keys), ' +
        'which you can still read, extend or delete',
      bytes(limits.storedKeyBytesMax),
      refused,
    ],
    [
      'The long keys from an earlier release that one connection watches',
      count(limits.watchedLongKeyCountMax),
      refused,
    ],
    ['The length of a value, such as the owner of a lock', bytes(limits.valueBytesMax), refused],
    [
      'The size of a hash, list, set or sorted set',
      `${count(limits.elementCountMax)} elements, with a total of ` +
        `${bytes(limits.collectionBytesMax)}`,
      refused,
    ],
    [
      'The arguments of a request',
      `${count(limits.argumentCountMax)} arguments of up to ` +
        `${bytes(limits.argumentBytesMax)} each`,
      refused,
    ],
    [
      'The total size of a request',
      `${bytes(limits.queryBytesMax)} (\`--client-query-buffer-limit\`)`,
      refused,
    ],
    [
      'The arguments of a request before the client has logged in',
      `${count(limits.unauthenticatedArgumentCountMax)} arguments of up to ` +
        `${bytes(limits.unauthenticatedArgumentBytesMax)} each`,
      closed,
    ],
    [
      'The size of a request that a node has to forward to the leader',
      bytes(limits.forwardedBytesMax),
      'The client gets an error, and has to send the request to the leader itself.',
    ],
    ['The number of databases for `SELECT`', count(limits.databaseCount), refused],
  ],
  'Commands, transactions and scripts': [
    [
      'The CPU time of a command, script or transaction',
      `100 ms (\`--command-time-limit\`), plus ${count(limits.callMicros)} µs for each of ` +
        `the first ${count(limits.creditedCallCountMax)} commands that it calls`,
      undone,
    ],
    ['The size of a reply', bytes(limits.replyBytesMax), undone],
    [
      'The commands in a transaction',
      `${count(limits.transactionCommandCountMax)} commands, with a total of ` +
        `${bytes(limits.transactionBytesMax)}`,
      undone,
    ],
    ['The changes that a transaction makes', bytes(limits.transactionEffectBytesMax), undone],
    [
      'The source code of a script',
      `${count(limits.scriptTokenCountMax)} names, operators and other lexical tokens`,
      refused,
    ],
    ['The memory of a script', bytes(limits.scriptBytesMax), undone],
    ['The changes that a script makes', bytes(limits.scriptEffectBytesMax), undone],
    [
      'The depth of nested calls in a script',
      count(limits.scriptDepthMax),
      'The script fails with a stack overflow.',
    ],
    [
      'The length of a string that a script uses as the key of a table',
      bytes(limits.keyBytesMax),
      undone,
    ],
    [
      'The scripts that are cached for `EVALSHA`',
      `a total of ${bytes(limits.scriptCacheBytesMax)}, counting 1 KiB extra for each script`,
      'The server forgets all other scripts, as after `SCRIPT FLUSH`.',
    ],
    [
      'The keys that one call of `SCAN` examines',
      count(limits.scanCountMax),
      'The reply has fewer keys than `COUNT` asks for, and you continue with its cursor.',
    ],
    [
      'The work of matching a pattern against a name of more than ' +
        `${4 * limits.globBacktrackBytesMax} bytes`,
      `${count(limits.globBacktrackBytesMax)} failed comparisons for each byte of the name`,
      'The name counts as not matching.',
    ],
  ],
  Connections: [
    [
      'The connections of a node',
      `${count(limits.sessionCountMax)} (\`--maxclients\`) if the [limit of open ` +
        'files](../operate/sizing.md#open-files) allows, plus ' +
        `${count(limits.operatorSessionCountMax)} from the node's own machine`,
      'The server refuses new connections.',
    ],
    [
      "The replies that a connection hasn't read yet",
      `${bytes(limits.outputBytesMax)} (\`--output-buffer-limit\`)`,
      closed,
    ],
    [
      'The requests and unread replies of all connections together',
      'a tenth of `--maxmemory`',
      'The server closes the connections that use the most memory.',
    ],
    ['The length of the name of a connection', bytes(limits.clientNameBytesMax), refused],
    ['The keys that a connection watches', count(limits.watchedKeyCountMax), refused],
    [
      'The subscriptions of a connection',
      `${count(limits.subscriptionCountMax)} names, with a total of ` +
        `${bytes(limits.subscriptionBytesMax)}`,
      refused,
    ],
    [
      'The published messages that a node still has to deliver',
      bytes(limits.deliveryBytesMax),
      'The node drops further messages, and disconnects their subscribers.',
    ],
    [
      'The clients that wait for a lock or a list',
      `${count(limits.waitingPerKeyMax)} per key, and ${count(limits.waitingCountMax)} ` +
        'per partition and per node',
      refused,
    ],
    ['The total size of the commands that wait on a node', bytes(limits.waitingBytesMax), refused],
    [
      'The random elements that a command such as `HRANDFIELD` returns for a negative count',
      count(limits.elementCountMax),
      refused,
    ],
    [
      'The keys that one command such as `BLPOP` waits for',
      count(limits.waitedKeyCountMax),
      refused,
    ],
    [
      'The locks that are held with `SESSION`',
      `${count(limits.sessionLocksPerConnectionMax)} per connection, and ` +
        `${count(limits.sessionLockCountMax)} per node`,
      refused,
    ],
    [
      "The total size of the commands that took a node's `SESSION` locks",
      bytes(limits.sessionLockBytesMax),
      refused,
    ],
    [
      'The automatic extensions of `SESSION` locks, of which each lock needs three per ' +
        'time to live',
      `${count(limits.sessionExtensionsPerConnectionMax)} per second for a connection, ` +
        `and ${count(limits.sessionExtensionsMax)} per second for a node`,
      refused,
    ],
    [
      'The clients that hold one lock together',
      count(limits.holderCountMax),
      'The next client gets nil, as for any lock that is taken.',
    ],
    [
      'The holders that `KLOCKS` and `KLOCK … GET` list for one lock',
      count(limits.listedHolderCountMax),
      'The field `holder-count` gives the full number, and `KGET` lists all holders.',
    ],
    ['The locks that `KMLOCK` acquires at once', count(limits.lockGroupCountMax), refused],
    [
      'The length of the owner of a [Redlock library](../use/redlock.md), ' +
        'which must not be a number',
      `${count(limits.uniqueOwnerBytesMin)} to ${count(limits.uniqueOwnerBytesMax)} bytes`,
      notUnique,
    ],
    [
      "The position of that owner in a Redlock library's command",
      `among the last ${count(limits.ownerArgumentCountMax)} arguments`,
      notUnique,
    ],
    [
      'The length of the key of a Redlock library',
      `${count(limits.uniqueKeyBytesMax)} bytes`,
      notUnique,
    ],
    [
      'The events that `KHISTORY` remembers',
      `${count(limits.lockEventCountMax)} per lock, and ` +
        `${bytes(limits.lockHistoryBytesMax)} for all locks of a node`,
      'The node forgets the oldest events.',
    ],
    [
      'The groups of findings that the doctor remembers',
      count(limits.findingGroupCountMax),
      'The doctor forgets the least serious groups, starting with the oldest.',
    ],
    [
      'The expired leases that the doctor and the guard remember',
      `${count(limits.lapsesPerKeyMax)} per lock, and ${bytes(limits.lapseBytesMax)} per node`,
      forgotten,
    ],
    [
      'The expired leases that the doctor records for similar keys without the guard',
      `${count(limits.lapsesPerSecondMax)} per second, after the first ` +
        `${count(limits.lapseBurstCount)}`,
      forgotten,
    ],
    [
      'The stuck locks that the doctor tracks',
      `${count(limits.stuckLockCountMax)} per node, of which half may have the same key ` +
        'pattern',
      'The doctor reports further stuck locks only when it has room again.',
    ],
    ['The clients that use `MONITOR`', count(limits.monitorCountMax), refused],
    [
      'The length of a command in the output of `MONITOR`',
      bytes(limits.monitorLineBytesMax),
      'The output shows only the beginning of the command.',
    ],
  ],
  HTTP: [
    [
      'The HTTP connections of a node',
      count(limits.httpConnectionCountMax),
      "The server closes the oldest connection that is idle or hasn't logged in.",
    ],
    [
      'The requests that wait for a lock',
      count(limits.httpWaiterCountMax),
      'A further request gets the status 503 if its lock is taken.',
    ],
    [
      'The other requests in progress',
      count(limits.httpRequestCountMax),
      'A further request gets the status 503.',
    ],
    [
      'The clients of the event stream',
      count(limits.httpEventStreamCountMax),
      'A further client gets the status 503.',
    ],
    [
      'The time for which a client of the event stream may stop reading',
      `${limits.httpEventTimeoutMs / 1000} s`,
      closed,
    ],
    [
      'The size of the URL and the headers of a request',
      bytes(limits.httpHeaderBytesMax),
      'The request gets the status 431.',
    ],
    [
      'The size of the body of a request',
      bytes(limits.httpBodyBytesMax),
      'The request gets the status 413.',
    ],
  ],
  'Memory and cluster': [
    [
      'The memory for data',
      "`--maxmemory`, which is 40 % of the machine's or container's memory by default",
      `Writes get \`OOM\`, except for new locks of up to ${count(limits.lockBytesMax)} ` +
        `bytes that last up to ${limits.lockMsMax / 3_600_000} hour.`,
    ],
    [
      'The resources of `KFENCE`, each of which uses about 300 bytes until the next ' +
        '`FLUSHALL` or `FLUSHDB`',
      '`--maxmemory`',
      'The client gets `OOM`.',
    ],
    ['The nodes of a cluster', count(limits.peerCountMax), 'The command that adds a node fails.'],
    ['The partitions of a cluster', '256 (`--partitions`)', "The server doesn't start."],
    [
      'The time for which a command waits for a leader',
      `${limits.leaderWaitMs / 1000} s`,
      'The client gets `CLUSTERDOWN`, or `UNCERTAIN` if the command may have run.',
    ],
    [
      'The unanswered commands of one connection',
      `${count(limits.shareCountMax)} commands, with ${bytes(limits.shareBytesMax)} of ` +
        `arguments and ${bytes(limits.shareBytesMax)} of replies`,
      paused,
    ],
    [
      'The unanswered commands of all connections of a node that use pipelining',
      `${count(limits.sharedRequestCount)} commands and ${bytes(limits.sharedBytes)}, ` +
        'divided among these connections',
      paused,
    ],
    [
      'The slow commands that wait for their turn on a leader',
      count(limits.slowRequestCountMax),
      refused,
    ],
  ],
};

/** `16,000 bytes`, `64 KiB` or `1 MiB`: whatever is exact. */
function bytes(value: number): string {
  for (const [unit, size] of [
    ['MiB', 1024 ** 2],
    ['KiB', 1024],
  ] as const) {
    if (value % size === 0) return `${count(value / size)} ${unit}`;
  }
  return `${count(value)} bytes`;
}

function count(value: number): string {
  return value.toLocaleString('en-US');
}

/** Returns a list, each of whose items has a term and the sentences that explain it. */
function list(items: readonly (readonly string[])[]): string {
  return items
    .map(([term, ...texts]) => `- **\`${term}\`**\\\n  ${texts.filter(Boolean).join(' ')}\n`)
    .join('');
}

export function table(heads: readonly string[], rows: readonly (readonly string[])[]): string {
  const lines = [heads, heads.map(() => '---'), ...rows];
  return lines
    .map((cells) => `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |\n`)
    .join('');
}
