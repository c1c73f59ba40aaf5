import { asciiLower, type ByteString } from '../base/byte-string.ts';
import { type CommandTable, findByFullName } from './command.ts';

/**
 * The purpose of a Redis command. `core` covers keys, strings, the four kinds of collections,
 * scripts, transactions and pub/sub. `administration` covers the commands of operators, monitoring
 * tools and Redis' own replication.
 */
export type RedisFamily = keyof typeof namesByFamily;

/**
 * The output of COMMAND LIST in Redis 7.0 and 8.8, Redis Sentinel 7.0 and Valkey 9.1, and the names
 * that only Redis 5 and 6 have. It says nothing about Fencepost: only `CommandTable` does.
 */
const namesByFamily = {
  core: `
    append blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin clusterscan copy dbsize
    decr decrby del delex delifeq digest discard dump eval eval_ro evalsha evalsha_ro exec exists
    expire expireat expiretime flushall flushdb get getdel getex getrange getset hdel hexists
    hexpire hexpireat hexpiretime hget hgetall hgetdel hgetex hincrby hincrbyfloat hkeys hlen hmget
    hmset hpersist hpexpire hpexpireat hpexpiretime hpttl hrandfield hscan hset hsetex hsetnx
    hstrlen httl hvals incr incrby incrbyfloat increx keys lcs lindex linsert llen lmove lmpop lpop
    lpos lpush lpushx lrange lrem lset ltrim mget move mset msetex msetnx multi object
    object|encoding object|freq object|help object|idletime object|refcount persist pexpire
    pexpireat pexpiretime psetex psubscribe pttl publish pubsub pubsub|channels pubsub|help
    pubsub|numpat pubsub|numsub pubsub|shardchannels pubsub|shardnumsub punsubscribe randomkey
    rename renamenx restore rpop rpoplpush rpush rpushx sadd scan scard script script|debug
    script|exists script|flush script|help script|kill script|load sdiff sdiffstore set setex setnx
    setrange sinter sintercard sinterstore sismember smembers smismember smove spop spublish
    srandmember srem sscan ssubscribe stralgo strlen subscribe substr sunion sunionstore
    sunsubscribe swapdb touch ttl type unlink unsubscribe unwatch watch zadd zcard zcount zdiff
    zdiffstore zincrby zinter zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin
    zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex
    zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan
    zscore zunion zunionstore`,
  connection: `
    asking auth client client|caching client|capa client|getname client|getredir client|help
    client|id client|info client|kill client|list client|no-evict client|no-touch client|reply
    client|setinfo client|setname client|tracking client|trackinginfo client|unblock command
    command|count command|docs command|getkeys command|getkeysandflags command|help command|info
    command|list echo hello ping quit readonly readwrite reset select time wait waitaof`,
  administration: `
    acl acl|cat acl|deluser acl|dryrun acl|genpass acl|getuser acl|help acl|list acl|load acl|log
    acl|save acl|setuser acl|users acl|whoami bgrewriteaof bgsave client|import-source client|pause
    client|unpause cluster cluster|addslots cluster|addslotsrange cluster|bumpepoch
    cluster|cancelslotmigrations cluster|count-failure-reports cluster|countkeysinslot
    cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslot cluster|flushslots
    cluster|forget cluster|getkeysinslot cluster|getslotmigrations cluster|help cluster|info
    cluster|keyslot cluster|links cluster|meet cluster|migrateslots cluster|migration cluster|myid
    cluster|myshardid cluster|nodes cluster|replicas cluster|replicate cluster|reset
    cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|shards cluster|slaves
    cluster|slot-stats cluster|slots cluster|syncslots commandlog commandlog|get commandlog|help
    commandlog|len commandlog|reset config config|get config|help config|resetstat config|rewrite
    config|set debug failover function|dump function|help function|list function|stats host:
    hotkeys hotkeys|get hotkeys|help hotkeys|reset hotkeys|start hotkeys|stop info lastsave latency
    latency|doctor latency|graph latency|help latency|histogram latency|history latency|latest
    latency|reset lolwut memory memory|doctor memory|help memory|malloc-stats memory|purge
    memory|stats memory|usage migrate module module|help module|list module|load module|loadex
    module|unload monitor pfdebug pfselftest post psync replconf replicaof restore-asking role save
    script|show sentinel sentinel|ckquorum sentinel|config sentinel|debug sentinel|failover
    sentinel|flushconfig sentinel|get-master-addr-by-name sentinel|help sentinel|info-cache
    sentinel|is-master-down-by-addr sentinel|master sentinel|masters sentinel|monitor sentinel|myid
    sentinel|pending-scripts sentinel|remove sentinel|replicas sentinel|reset sentinel|sentinels
    sentinel|set sentinel|simulate-failure sentinel|slaves shutdown slaveof slowlog slowlog|get
    slowlog|help slowlog|len slowlog|reset sync trimslots`,
  stream: `
    xack xackdel xadd xautoclaim xcfgset xclaim xdel xdelex xgroup xgroup|create
    xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|help xgroup|setid xidmprecord
    xinfo xinfo|consumers xinfo|groups xinfo|help xinfo|stream xlen xnack xpending xrange xread
    xreadgroup xrevrange xsetid xtrim`,
  geo: `
    geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro
    geosearch geosearchstore`,
  bitmap: 'bitcount bitfield bitfield_ro bitop bitpos getbit setbit',
  hyperloglog: 'pfadd pfcount pfmerge',
  sort: 'sort sort_ro',
  function: `
    fcall fcall_ro function function|delete function|flush function|kill function|load
    function|restore`,
  array: `
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget
    armset arnext arop arring arscan arseek arset`,
  'vector-set': `
    vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim`,
} as const;

/** All commands of Redis and Valkey, in lower case. Subcommands are named like `client|list`. */
export const redisCommands: ReadonlyMap<ByteString, RedisFamily> = new Map(
  (Object.keys(namesByFamily) as RedisFamily[]).flatMap((family) =>
    namesByFamily[family]
      .trim()
      .split(/\s+/)
      .map((name) => [name, family] as const),
  ),
);

/**
 * Commands that libraries and monitoring tools send to find out what a server supports. They
 * continue after an error.
 */
export const probes: ReadonlySet<ByteString> = new Set([
  // Valkey's clients, while they connect.
  'client|capa',
  // Redisson, before it acquires its first lock.
  'waitaof',
  // redis_exporter, with every scrape.
  'latency|histogram',
  'commandlog|len',
]);

/**
 * Returns the name of the Redis command that a request calls, if Fencepost lacks it. The commands
 * of a module share one name, such as `json.*`, so a client can't create further names.
 */
export function findMissingName(
  commands: CommandTable,
  args: readonly ByteString[],
): ByteString | undefined {
  if (commands.find(args) !== undefined) return undefined;
  const [name = '', subcommand = ''] = args
    .slice(0, 2)
    .map((word) => asciiLower(word.slice(0, nameBytesMax)));
  if (name.includes('|')) return undefined;
  const fullName = `${name}|${subcommand}`;
  if (redisCommands.has(fullName)) return fullName;
  if (commands.findByName(name) !== undefined) return undefined;
  if (redisCommands.has(name)) return name;
  const prefix = modulePrefixes.find((each) => name.startsWith(each));
  return prefix === undefined ? undefined : `${prefix}*`;
}

/** Returns whether a call with invalid syntax has an option that only Redis or Valkey knows. */
export function hasMissingOption(commands: CommandTable, args: readonly ByteString[]): boolean {
  const option = missingOptions.get(commands.find(args)?.name ?? '');
  if (option === undefined) return false;
  return args.slice(3).some((word) => word.length === option.length && asciiLower(word) === option);
}

/** The differences from COMMAND DOCS of Redis 8.8, and Valkey's `NOSCORES`. */
const missingOptions: ReadonlyMap<ByteString, ByteString> = new Map([
  ['hscan', 'novalues'],
  ['zscan', 'noscores'],
  ['zrank', 'withscore'],
  ['zrevrank', 'withscore'],
  ['zinter', 'count'],
  ['zinterstore', 'count'],
  ['zunion', 'count'],
  ['zunionstore', 'count'],
]);

/** Returns whether the first argument of a missing command is a key. Others may be secrets. */
export function startsWithKey(name: ByteString): boolean {
  const family = redisCommands.get(name);
  if (family === 'connection' || family === 'administration' || family === 'function') return false;
  return family !== undefined && !name.includes('|') && !withoutFirstKey.includes(name);
}

const withoutFirstKey = 'bitop clusterscan stralgo swapdb xgroup xinfo xread xreadgroup'.split(' ');

/**
 * Returns whether the name in an ACL rule is a command or category that only Redis has. Such a rule
 * has no effect, but is kept: a later version may have the command.
 */
export function isOnlyInRedis(commands: CommandTable, name: ByteString): boolean {
  if (findByFullName(commands, name) !== undefined) return false;
  if (redisCommands.has(name) || moduleCategories.includes(name)) return true;
  if (!/^[a-z0-9._|-]+$/.test(name) || name.length > nameBytesMax) return false;
  if (modulePrefixes.some((prefix) => name.startsWith(prefix))) return true;
  // A first argument, as in `+debug|sleep`.
  const [command = '', argument, ...more] = name.split('|');
  const isMissing = redisCommands.has(command) && commands.findByName(command) === undefined;
  return (
    isMissing && !redisCommands.has(`${command}|help`) && Boolean(argument) && more.length === 0
  );
}

const moduleCategories = '@bloom @cms @cuckoo @json @search @tdigest @timeseries @topk'.split(' ');

/** The modules that Redis 8 includes. */
const modulePrefixes = ['bf.', 'cf.', 'cms.', 'ft.', 'json.', 'tdigest.', 'topk.', 'ts.'];

/** Longer than any name. */
const nameBytesMax = 64;
