import { decodeText, encodeText } from '../base/lossless-text.ts';

/*
 * What the client must know about commands: where their keys are, and whether they can be repeated.
 * It can't load the server's table, so a test compares the two.
 */

/** A command's name and arguments. */
export type Words = readonly (string | number)[];

/** Returns the positions of a command's keys. An unknown command has one, its first argument. */
export function keyPositionsOf(words: Words): readonly number[] {
  const name = nameOf(words);
  const range = (first: number, end: number, step = 1) =>
    [...words.keys()].filter((at) => at >= first && at < end && (at - first) % step === 0);
  const counted = (at: number, step = 1) => range(at + 1, at + 1 + Number(words[at]) * step, step);
  if (keyless.has(name)) return [];
  if (allKeys.has(name)) return range(1, words.length);
  if (twoKeys.has(name)) return range(1, 3);
  if (countFirst.has(name)) return counted(1);
  if (countSecond.has(name)) return counted(2);
  if (/^(b[lr]pop|bzpop(min|max))$/.test(name)) return range(1, words.length - 1);
  if (/^z(union|inter|diff)store$/.test(name)) return [...range(1, 2), ...counted(2)];
  if (/^mset(nx)?$/.test(name)) return range(1, words.length, 2);
  if (name === 'msetex') return counted(1, 2);
  return name === 'object' || name === 'memory' ? range(2, 3) : range(1, 2);
}

/**
 * Returns whether a second run, even one that arrives after later commands, changes neither the
 * data nor the meaning of the reply. That excludes KLOCK, KEXTEND and KUNLOCK: a late copy would
 * take, shorten or release the owner's next lease.
 */
export function isRepeatable(words: Words): boolean {
  return repeatable.has(nameOf(words));
}

/** Returns whether a command would affect the other commands that share its connection. */
export function changesConnection(words: Words): boolean {
  const isReplyMode = nameOf(words) === 'client' && /^reply$/i.test(String(words[1]));
  if (isReplyMode || lockOptionsOf(words).includes('async')) return true;
  return /^(multi|reset|monitor|kpoll|[ps]?subscribe)$/.test(nameOf(words));
}

/**
 * Returns whether a command may block its connection, and can do with one of its own. A lock with
 * `SESSION` can't: its connection must stay open, and get the caller's heartbeats.
 */
export function mayBlock(words: Words): boolean {
  const waitsForLock = lockOptionsOf(words).includes('wait') && !isSessionLock(words);
  return waitsForLock || blocking.has(nameOf(words));
}

/** Returns whether a command acquires a lock that ends with its connection. */
export function isSessionLock(words: Words): boolean {
  return lockOptionsOf(words).includes('session');
}

/** Adds a prefix to the keys of a command, or to its pattern for keys. */
export function addPrefix(words: Words, prefix: string): Words {
  if (prefix === '') return words;
  const name = nameOf(words);
  const prefixed = [...words];
  for (const at of keyPositionsOf(words)) prefixed[at] = prefix + words[at];
  const start = escapeGlob(prefix);
  if (name === 'keys' && words.length > 1) prefixed[1] = start + words[1];
  if (name !== 'scan' && name !== 'klocks') return prefixed;
  let hasPattern = false;
  for (let at = 1; at < words.length - 1; at += 1) {
    if (!/^match$/i.test(String(words[at]))) continue;
    at += 1;
    prefixed[at] = start + words[at];
    hasPattern = true;
  }
  return hasPattern ? prefixed : [...prefixed, 'MATCH', `${start}*`];
}

/** Removes the prefix from the keys that a reply names. */
export function removePrefix(reply: unknown, words: Words, prefix: string): unknown {
  if (prefix === '' || !Array.isArray(reply)) return reply;
  const name = nameOf(words);
  const byteCount = encodeText(prefix).length;
  const strip = (key: unknown) => decodeText(encodeText(String(key)).subarray(byteCount));
  if (name === 'keys') return reply.map(strip);
  const [first, second] = reply;
  if (name === 'scan') return [first, second.map(strip)];
  // The key is the first field of each lock.
  if (name === 'klocks')
    return [first, second.map((lock: unknown[]) => lock.with(1, strip(lock[1])))];
  return /^(b[lr]pop|bzpop(min|max)|b?[lz]mpop)$/.test(name) ? reply.with(0, strip(first)) : reply;
}

/** Returns the pattern that matches only this text. */
export function escapeGlob(text: string): string {
  return text.replace(/[*?[\]\\]/g, '\\$&');
}

function nameOf([name]: Words): string {
  return String(name).toLowerCase();
}

/** Returns the words after the time to live of `KLOCK` or `KMLOCK`, in lower case. */
function lockOptionsOf(words: Words): readonly string[] {
  const name = nameOf(words);
  if (name !== 'klock' && name !== 'kmlock') return [];
  const options = words.slice(name === 'klock' ? 4 : 4 + Number(words[1]));
  return options.map((word) => String(word).toLowerCase());
}

function setOf(names: string): ReadonlySet<string> {
  return new Set(names.trim().split(/\s+/));
}

const keyless = setOf(`
  acl asking auth client cluster command config dbsize discard echo exec fencepost flushall flushdb
  hello info kclients kdoctor keys klocks kpoll kstats latency module monitor multi ping
  psubscribe publish pubsub punsubscribe quit randomkey readonly readwrite reset role scan
  script select sentinel shutdown slowlog subscribe time unsubscribe unwatch wait`);

const allKeys = setOf(`
  del exists mget sdiff sdiffstore sinter sinterstore ssubscribe sunion sunionstore sunsubscribe
  touch unlink watch`);

const blocking = setOf('blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin');

const twoKeys = setOf('blmove brpoplpush lmove rename renamenx rpoplpush smove zrangestore');

const countFirst = setOf('kmlock kmunlock lmpop sintercard zdiff zinter zintercard zmpop zunion');

const countSecond = setOf('blmpop bzmpop eval eval_ro evalsha evalsha_ro');

const repeatable = setOf(`
  echo info kfence ping role time dbsize digest eval_ro evalsha_ro exists expiretime get
  getrange hexists hget hgetall hkeys hlen hmget hrandfield hscan hstrlen hvals kclients kdoctor
  keys kget khistory klocks kread kstats kwaiters lindex llen lpos lrange memory mget object
  pexpiretime pttl randomkey scan scard sdiff sinter sintercard sismember smembers smismember
  srandmember sscan strlen substr sunion touch ttl type zcard zcount zdiff zinter zintercard
  zlexcount zmscore zrandmember zrange zrangebylex zrangebyscore zrank zrevrange zrevrangebylex
  zrevrangebyscore zrevrank zscan zscore zunion`);
