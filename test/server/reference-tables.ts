import { type ErrorInfo, errorCodes } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import type { ArgumentDoc, Command, CommandGroup } from '../../src/commands/command.ts';
import type { ChosenSetting } from '../../src/config/config-table.ts';
import type { MetricInfo } from '../../src/telemetry/metrics.ts';

/** Returns the list for `docs/reference/settings.md`. */
export function settingsList(settings: readonly ChosenSetting[]): string {
  const entries = list(
    settings.map(({ name, flag, placeholder, summary, initial }) => [
      `--${flag} <${placeholder}>`,
      `${summary}.`,
      initial === '' ? '' : `The default is \`${initial}\`.`,
      name === flag ? '' : `In \`CONFIG\` commands, this setting is named \`${name}\`.`,
    ]),
  );
  const live = settings.filter(({ changes }) => changes === 'live').map(({ name }) => name);
  const note = `\`CONFIG SET\` can change these settings at runtime: \`${live.join('`, `')}\`.`;
  return `${note}\n\n${entries}`;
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
/** Most commands for the server differ from those of Redis, but these don't. */
const plainServerCommands = new Set(['dbsize', 'flushall', 'flushdb', 'time']);

/**
 * Returns the sections for `docs/reference/commands.md`: the locks, the commands that work as in
 * Redis, and the others.
 */
export function commandTables(commands: readonly Command[]): string {
  const groups = Object.entries(titles).map(([group, title]) => ({
    title,
    members: commands.filter((command) => command.group === group),
  }));
  const plain = groups.flatMap(({ title, members }) => {
    const names = members.filter(isAsInRedis).map(({ name }) => `\`${name.toUpperCase()}\``);
    return names.length === 0 ? [] : [`- **${title}:** ${names.join(', ')}\n`];
  });
  const own = groups.flatMap(({ members }) => members).filter((each) => !isAsInRedis(each));
  return [
    `## ${titles.lease}\n`,
    list(own.filter(({ group }) => group === 'lease').map(commandRow)),
    '## Commands that work as in Redis 7.0\n',
    plain.join(''),
    '## Other commands\n',
    list(own.filter(({ group }) => group !== 'lease').map(commandRow)),
  ].join('\n');
}

/** Returns whether the documentation of Redis 7.0 describes the command well enough. */
function isAsInRedis({ name, group, since, subcommands = [] }: Command): boolean {
  if (plainServerCommands.has(name)) return true;
  if (group === 'server' || group === 'cluster' || subcommands.length > 0) return false;
  return /^([1-6]\.|7\.0\.)/.test(since) && !differing.has(name);
}

function commandRow(command: Command): readonly string[] {
  const { name, summary, group, subcommands = [] } = command;
  const syntax = [name.toUpperCase(), ...command.arguments.map(syntaxOf)].join(' ');
  const names = subcommands.map((each) => each.name.slice(name.length + 1).toUpperCase());
  const listed = group === 'cluster' ? [] : names.filter((each) => each !== 'HELP');
  const more = listed.map((each) => `\`${each}\``).join(', ');
  return [syntax, summary, more === '' ? '' : `Subcommands: ${more}.`];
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

/** The page says once that the client gets an error. */
const refused = '';
const undone = 'The request is rolled back.';
const closed = 'The server closes the connection.';
const paused = 'The node stops reading from a connection until it has answered earlier commands.';
const notUnique =
  'The Redlock port returns an error. On the client port, only the first node grants the lock.';
const asAbove = 'As in the previous row.';
const forgotten = 'The node forgets some of the leases on the keys that expire most often.';

const limitRows: Readonly<Record<string, readonly (readonly string[])[]>> = {
  'Keys and requests': [
    ['The length of a key, channel or pattern', bytes(limits.keyBytesMax), refused],
    ['The length of a hash field or set member', bytes(limits.keyBytesMax), refused],
    [
      'The length of [a key from an earlier release](../../CHANGELOG.md#long-keys), ' +
        'which you can still read, extend or delete',
      bytes(limits.storedKeyBytesMax),
      refused,
    ],
    [
      'Long keys from an earlier release that one connection can watch',
      count(limits.watchedLongKeyCountMax),
      refused,
    ],
    ["The length of a value, such as a lock's owner", bytes(limits.valueBytesMax), refused],
    [
      'The size of a hash, list, set or sorted set',
      `${count(limits.elementCountMax)} elements, with a total of ` +
        `${bytes(limits.collectionBytesMax)}`,
      refused,
    ],
    [
      "The number and size of a request's arguments",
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
      "The number and size of a request's arguments before the client has logged in",
      `${count(limits.unauthenticatedArgumentCountMax)} arguments of up to ` +
        `${bytes(limits.unauthenticatedArgumentBytesMax)} each`,
      closed,
    ],
    [
      'The size of a request that a node has to forward to the leader',
      bytes(limits.forwardedBytesMax),
      'The client must send the request directly to the leader.',
    ],
    ['Databases for `SELECT`', count(limits.databaseCount), refused],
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
      'Commands in a transaction',
      `${count(limits.transactionCommandCountMax)} commands, with a total of ` +
        `${bytes(limits.transactionBytesMax)}`,
      undone,
    ],
    ["The total size of a transaction's writes", bytes(limits.transactionEffectBytesMax), undone],
    [
      "The length of a script's source code",
      `${count(limits.scriptTokenCountMax)} names, operators and other lexical tokens`,
      refused,
    ],
    ['The memory used by a script', bytes(limits.scriptBytesMax), undone],
    ["The total size of a script's writes", bytes(limits.scriptEffectBytesMax), undone],
    [
      'The depth of nested calls in a script',
      count(limits.scriptDepthMax),
      'The script fails with a stack overflow.',
    ],
    ['The length of a string that a script uses as a table key', bytes(limits.keyBytesMax), undone],
    [
      'The size of the script cache for `EVALSHA`',
      `a total of ${bytes(limits.scriptCacheBytesMax)}, counting 1 KiB extra for each script`,
      'The server drops all other cached scripts, as if you had run `SCRIPT FLUSH`.',
    ],
    [
      'Keys that one `SCAN` call examines',
      count(limits.scanCountMax),
      'The reply has fewer keys than `COUNT` asks for, and you use the cursor to fetch the rest.',
    ],
    [
      'The work of matching a pattern against a name of more than ' +
        `${4 * limits.globBacktrackBytesMax} bytes`,
      `${count(limits.globBacktrackBytesMax)} failed comparisons for each byte of the name`,
      'The server treats the name as not matching the pattern.',
    ],
  ],
  Connections: [
    [
      'Connections per node',
      `${count(limits.sessionCountMax)} (\`--maxclients\`) if the [open file ` +
        'limit](../operate/sizing.md#open-files) allows, plus ' +
        `${count(limits.operatorSessionCountMax)} from the node's own machine`,
      'The server refuses new connections.',
    ],
    [
      "The total size of a connection's unread replies",
      `${bytes(limits.outputBytesMax)} (\`--output-buffer-limit\`)`,
      closed,
    ],
    [
      'The total size of requests and unread replies across all connections',
      'a tenth of `--maxmemory`',
      'The server closes the connections that use the most memory.',
    ],
    ['The length of a connection name', bytes(limits.clientNameBytesMax), refused],
    ['Keys that a connection can watch', count(limits.watchedKeyCountMax), refused],
    [
      'Subscriptions per connection',
      `${count(limits.subscriptionCountMax)} names, with a total of ` +
        `${bytes(limits.subscriptionBytesMax)}`,
      refused,
    ],
    [
      'The total size of published messages awaiting delivery on a node',
      bytes(limits.deliveryBytesMax),
      'The node drops new messages and disconnects the subscribers that would have received them.',
    ],
    [
      'Clients waiting on a lock or a list',
      `${count(limits.waitingPerKeyMax)} per key, and ${count(limits.waitingCountMax)} ` +
        'per partition and per node',
      refused,
    ],
    [
      'The total size of the waiting commands on a node',
      `${bytes(limits.waitingBytesMax)} for the connection that has the most, ` +
        'and as much for all others',
      'The client gets an error if its command would have to wait.',
    ],
    [
      'Random elements that a command such as `HRANDFIELD` returns for a ' + 'negative count',
      count(limits.elementCountMax),
      refused,
    ],
    [
      'Waits with `QUEUE`, which also count as waiting clients',
      `${count(limits.placeCountMax)} and ${bytes(limits.placeBytesMax)} in all partitions that ` +
        'a node leads',
      'A new wait gets an error.',
    ],
    [
      'Owners that a node remembers after a release with `FINAL`',
      `${limits.endedOwnerMs / 60_000} minutes, and ${count(limits.endedOwnerCountMax)} owners ` +
        `in ${bytes(20 * limits.endedOwnerCountMax)}, divided among the partitions`,
      'The oldest are [forgotten](rare-cases.md#a-final-release-is-forgotten).',
    ],
    [
      "Waits with `ASYNC`, including those whose results `KPOLL` hasn't returned yet",
      `${count(limits.asyncWaitCountMax)} per connection`,
      'The client gets an error if the lock is taken.',
    ],
    [
      'Locks with a queue whose polling clients a partition remembers',
      count(limits.polledLockCountMax),
      'The oldest is forgotten until its next refusal.',
    ],
    ['Keys that a command such as `BLPOP` can wait on', count(limits.waitedKeyCountMax), refused],
    [
      'Locks held with `SESSION`',
      `${count(limits.sessionLocksPerConnectionMax)} per connection, and ` +
        `${count(limits.sessionLockCountMax)} per node`,
      refused,
    ],
    [
      'The total size of the commands that acquired the `SESSION` locks held on one node',
      bytes(limits.sessionLockBytesMax),
      refused,
    ],
    [
      'The rate of automatic `SESSION` lock extensions (each lock is extended three times per ' +
        'TTL)',
      `${count(limits.sessionExtensionsPerConnectionMax)} per second for a connection, ` +
        `and ${count(limits.sessionExtensionsMax)} per second for a node`,
      refused,
    ],
    [
      'Clients that can share one lock',
      count(limits.holderCountMax),
      'The next client gets nil, as it would for any lock that is taken.',
    ],
    [
      'Holders that `KLOCKS` and `KLOCK … GET` list for one lock',
      count(limits.listedHolderCountMax),
      'The `holder-count` field gives the total, and `KGET` lists all holders.',
    ],
    ['Locks in one `KMLOCK` call', count(limits.lockGroupCountMax), refused],
    [
      "The length of a [Redlock library](../use/redlock.md)'s owner value (on the client " +
        'port, it must not be a number)',
      `${count(limits.uniqueOwnerBytesMin)} to ${count(limits.uniqueOwnerBytesMax)} bytes`,
      notUnique,
    ],
    [
      "The position of the owner value in a Redlock library's command",
      `among the last ${count(limits.ownerArgumentCountMax)} arguments`,
      asAbove,
    ],
    [
      'The length of a key locked by a Redlock library',
      `${count(limits.uniqueKeyBytesMax)} bytes`,
      asAbove,
    ],
    [
      'Events that `KHISTORY` remembers',
      `${count(limits.lockEventCountMax)} per lock, and ` +
        `${bytes(limits.lockHistoryBytesMax)} for all locks on a node`,
      'The node forgets the oldest events.',
    ],
    [
      'Groups of findings that the doctor remembers',
      count(limits.findingGroupCountMax),
      'The doctor forgets the least serious groups, starting with the oldest.',
    ],
    [
      'Expired leases that the doctor and the guard remember',
      `${count(limits.lapsesPerKeyMax)} per lock, and ${bytes(limits.lapseBytesMax)} per node`,
      forgotten,
    ],
    [
      'The rate at which the doctor records expired leases for a group of similar, unguarded keys',
      `${count(limits.lapsesPerSecondMax)} per second, after the first ` +
        `${count(limits.lapseBurstCount)}`,
      asAbove,
    ],
    [
      'Stuck locks that the doctor tracks',
      `${count(limits.stuckLockCountMax)} per node, at most half of them with the same key ` +
        'pattern',
      "The doctor doesn't report any more stuck locks until it has room to track them.",
    ],
    [
      'Removed passwords that no start brings back',
      count(limits.retiredLoginCountMax),
      'The cluster forgets the oldest ones.',
    ],
    [
      'Users',
      count(limits.userCountMax),
      '`ACL SETUSER` creates no further user. A users file may have more.',
    ],
    ["The size of a user's rules", bytes(limits.userBytesMax), refused],
    ['Clients running `MONITOR`', count(limits.monitorCountMax), refused],
    [
      'The length of a command in the output of `MONITOR`',
      bytes(limits.monitorLineBytesMax),
      'The output shows only the beginning of the command.',
    ],
  ],
  HTTP: [
    [
      'HTTP connections per node',
      count(limits.httpConnectionCountMax),
      "The server closes the oldest connection that is idle or hasn't logged in.",
    ],
    [
      'Requests waiting for a lock',
      count(limits.httpWaiterCountMax),
      'New requests get status 503 if the lock they ask for is taken.',
    ],
    [
      'Other requests in progress',
      count(limits.httpRequestCountMax),
      'New requests get status 503.',
    ],
    ['Event stream clients', count(limits.httpEventStreamCountMax), 'New clients get status 503.'],
    [
      'How long an event stream client can go without reading',
      `${limits.httpEventTimeoutMs / 1000} s`,
      closed,
    ],
    [
      "The size of a request's URL and headers",
      bytes(limits.httpHeaderBytesMax),
      'The server responds with status 431.',
    ],
    [
      'The size of a request body',
      bytes(limits.httpBodyBytesMax),
      'The server responds with status 413.',
    ],
  ],
  'Memory and cluster': [
    [
      'The memory used for data',
      "`--maxmemory`, which is 40 % of the machine's or container's memory by default",
      `Writes fail with \`OOM\`, except for new locks of up to ${count(limits.lockBytesMax)} ` +
        `bytes that last up to ${limits.lockMsMax / 3_600_000} hour.`,
    ],
    [
      '`KFENCE` resources (each uses about 300 bytes until the next `FLUSHALL` ' + 'or `FLUSHDB`)',
      '`--maxmemory`',
      'The client gets `OOM`.',
    ],
    ['Nodes in a cluster', count(limits.peerCountMax), 'Adding another node fails.'],
    ['Partitions in a cluster', '256 (`--partitions`)', "The server doesn't start."],
    [
      'How long a command waits for a leader',
      `${limits.leaderWaitMs / 1000} s`,
      'The client gets `CLUSTERDOWN`, or `UNCERTAIN` if the command may have run.',
    ],
    [
      'Unanswered commands on one connection',
      `${count(limits.shareCountMax)} commands, with ${bytes(limits.shareBytesMax)} of ` +
        `arguments and ${bytes(limits.shareBytesMax)} of replies`,
      paused,
    ],
    [
      "Unanswered commands across all of a node's pipelining connections",
      `${count(limits.sharedRequestCount)} commands and ${bytes(limits.sharedBytes)}, ` +
        'divided among these connections',
      asAbove,
    ],
    ['Slow commands queued on a leader', count(limits.slowRequestCountMax), refused],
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
