import { deepStrictEqual, match, ok } from 'node:assert/strict';
import { collectionOf } from '../../src/keyspace/collections/packed.ts';
import { isCollection, NEVER } from '../../src/keyspace/lease.ts';
import { sha1Hex } from '../harness/request.ts';
import { type Answer, type Client, plainReply } from '../harness/small-client.ts';
import { tickMs } from '../harness/small-cluster.ts';
import { FailingCluster, type Selector } from './failing-writes.ts';

/*
 * Lets a request fail before and after each of its writes, one after the other, and compares the
 * cluster each time with a twin that never got the request. Finally, both run it without a fault.
 */

const owner = 'a-random-owner-1';
const rival = 'a-random-owner-2';
const cached = "return(redis.call('incr','n'))";
/** Has tabs, because spaces separate the arguments of a call. */
const release =
  "if\tredis.call('get',KEYS[1])==ARGV[1]\tthen\treturn\tredis.call('del',KEYS[1])\tend";

/** Keys that start with `lock` have votes and the guard. `h` is too large to be packed. */
const setUp = `SET s text, SET n 1, SET t text PX 900000, KLOCK held me 900000,
  KLOCK readers me 900000 SHARED, SET lock ${owner} NX PX 900000, HSET small f 1,
  HSET h f 1 g 2 ${Array.from({ length: 200 }, (_, at) => `field${at} ${at}`).join(' ')},
  RPUSH l a b c, SADD set a b c, SADD set2 b d, ZADD z 1 a 2 b 3 c, ZADD z2 0 b 0 d,
  ACL SETUSER old on, SCRIPT LOAD ${cached}`.split(/,\s+/);

/** At least one call of each command that writes. Each changes the state that `setUp` creates. */
export const calls: readonly string[] = `KLOCK k me 900000, KLOCK readers you 900000 SHARED,
  KEXTEND held me 800000, KUNLOCK held me, KMLOCK 2 k k2 me 900000, KMUNLOCK 2 held readers me,
  KFORCE held stuck, KFORCE lock OWNER ${owner}, KFENCE r 7, KWRITE k v, CL.THROTTLE c 5 1 900,
  SET s v, SET lock2 ${rival} NX PX 900000, SET lock ${owner} NX PX 900000, SETNX k v,
  SETEX s 900 v, PSETEX s 900000 v, GETEX t PERSIST, GETDEL s, GETSET s v, MSET s v k v,
  MSETNX k v k2 v, MSETEX 2 s v k v EX 900, APPEND s v, INCR n, INCRBY n 2, INCRBYFLOAT n 0.5,
  DECR n, DECRBY n 2, DELEX s IFEQ text, DELIFEQ s text, HSET h f 2 e 3, HSET small g 2,
  HMSET h f 2, HSETNX h e 1, HINCRBY h f 1, HINCRBYFLOAT h f 0.5, HDEL h f g, RPUSH l d, LPUSH k d,
  RPUSHX l d, LPUSHX l d, LPOP l, RPOP l 3, LSET l 0 d, LTRIM l 1 1, LREM l 0 b,
  LINSERT l BEFORE b d, BLPOP l 0, BRPOP l 0, LMPOP 1 l LEFT, BLMPOP 0 1 l LEFT,
  LMOVE l k LEFT RIGHT, RPOPLPUSH l k, BLMOVE l k LEFT RIGHT 0, BRPOPLPUSH l k 0, SADD set d,
  SREM set a, SMOVE set set2 a, SPOP set 3, ZADD z 4 d, ZINCRBY z 1 a, ZREM z a,
  ZRANGESTORE k z 0 1, ZREMRANGEBYSCORE z 1 2, ZREMRANGEBYRANK z 0 0, ZREMRANGEBYLEX z2 - +,
  ZPOPMIN z, ZPOPMAX z, BZPOPMIN z 0, BZPOPMAX z 0, ZMPOP 1 z MIN, BZMPOP 0 1 z MIN,
  SUNIONSTORE k set set2, SINTERSTORE s set set2, SDIFFSTORE set set set2, ZUNIONSTORE k 2 z z2,
  ZINTERSTORE z 2 z z2, ZDIFFSTORE k 2 z z2, DEL s h, DEL lock, UNLINK l, RENAME h k,
  RENAMENX s k, FLUSHALL, FLUSHDB, EXPIRE s 900, PEXPIRE lock 800000, EXPIREAT h 1800000000,
  PEXPIREAT s 1800000000000, PERSIST t, PUBLISH channel m, SPUBLISH channel m,
  EVAL ${release} 1 lock ${owner}, EVALSHA ${sha1Hex(cached)} 0, SCRIPT LOAD return(2),
  SCRIPT FLUSH, ACL SETUSER new on, ACL DELUSER old`.split(/,\s+/);

export const forms = ['alone', 'in a script', 'in a transaction'] as const;

export const places = ['on the leader', 'through a follower', 'on a single node'] as const;

export interface Trial {
  readonly call: string;
  readonly form: (typeof forms)[number];
  readonly place: (typeof places)[number];
}

/** Writes before and after the call, and tries to hide its failure. */
const script = `redis.call('setnx', 'first', 'v') redis.call('pexpire', 'first', 900000)
  redis.call('publish', 'channel', 'first')
  local _, reply = pcall(redis.pcall, unpack(ARGV)) redis.call('incr', 'last') return reply`;

/** All combinations of a call and a form. The places take turns. */
export const trials: readonly Trial[] = calls.flatMap((call, at) =>
  forms.flatMap((form, shift) => {
    if (form === 'in a script' && /^(EVAL|SCRIPT|ACL)/.test(call)) return [];
    return [{ call, form, place: places[(at + shift) % places.length] ?? places[0] }];
  }),
);

export interface TrialResult {
  /** The names of the points at which the request has failed. */
  readonly points: readonly string[];
}

/** @throws if a failed request has left a trace, or has cost another request its reply */
export function runTrial(trial: Trial): TrialResult {
  const [failing, twin] = [new Site(trial), new Site(trial)];
  const points: string[] = [];
  const isVictim: Selector = ({ caller, within }, [, key]) =>
    caller.name === 'victim' && within !== 'dry-run' && key !== 'next';
  for (;;) {
    let round: Round | undefined;
    const point = failing.cluster.failAt(points.length, isVictim, () => {
      round = failing.runRound(true);
    });
    const expected = twin.runRound(point === undefined);
    const where = `${trial.call} ${trial.form} ${trial.place}, ${point ?? 'without a fault'}`;
    if (point === undefined) {
      deepStrictEqual(round, expected, `the replies differ: ${where}`);
      deepStrictEqual(failing.describe(false), twin.describe(false), `the keys differ: ${where}`);
      break;
    }
    points.push(point);
    match(String(round?.reply), /^INTERNAL /, `the request has no error: ${where}`);
    deepStrictEqual(round?.others, expected.others, `later replies differ: ${where}`);
    deepStrictEqual(failing.describe(true), twin.describe(true), `the keys differ: ${where}`);
  }
  const { bugs } = failing.cluster;
  ok(points.length > 0, `${trial.call} writes nothing`);
  deepStrictEqual(bugs.length, points.length, 'each failed request runs on one node, once');
  return { points };
}

interface Round {
  readonly reply: unknown;
  readonly others: readonly unknown[];
}

class Site {
  readonly cluster: FailingCluster;
  readonly #trial: Trial;
  readonly #victim: Client;
  readonly #neighbour: Client;

  constructor(trial: Trial) {
    const nodeCount = trial.place === 'on a single node' ? 1 : 3;
    const settings = { 'unique-owners': 'lock*', 'guard-locks': 'lock*' };
    this.cluster = new FailingCluster({ nodeCount, settings });
    this.#trial = trial;
    this.#neighbour = this.cluster.node(1).open('10.0.0.2');
    this.#victim = this.cluster.node(trial.place === 'through a follower' ? 2 : 1).open();
    this.#victim.ask('CLIENT', 'SETNAME', 'victim');
    const founder = this.cluster.node(nodeCount).open('10.0.0.3');
    for (const line of setUp) ok(founder.ask(...line.split(' ')).kind !== 'error', line);
    // A script stays in the cache even if its first run fails.
    for (const source of [script, release]) founder.ask('SCRIPT', 'LOAD', source);
  }

  /** Sends the request while other writes are in an uncommitted entry, and in the open turn. */
  runRound(hasRequest: boolean): Round {
    const { cluster } = this;
    const leader = cluster.node(1);
    leader.holdsWrites = true;
    const others = [this.#neighbour.say('HINCRBY h proposed 1')];
    leader.endTurn();
    others.push(this.#neighbour.say('HINCRBY h open 1'), this.#victim.say('INCR next'));
    const answer = hasRequest ? this.#send() : undefined;
    others.push(this.#victim.say('INCR next'), this.#victim.say('HGET h proposed'));
    if (this.#victim.node !== leader) {
      this.#victim.node.endTurn();
      while (cluster.deliver(2, 1));
    }
    leader.holdsWrites = false;
    leader.sync();
    cluster.run(2 * tickMs);
    const reads = ['DBSIZE', 'KLOCK probe me 900000', 'KUNLOCK probe me', 'HLEN h', 'ACL USERS'];
    for (const line of reads) others.push(this.#neighbour.say(line));
    cluster.run(2 * tickMs);
    const replies = others.map(plainReply);
    ok(!replies.includes('waits'), 'every request gets a reply');
    return { reply: answer && plainReply(answer), others: replies };
  }

  /**
   * Returns the messages and the committed state of each replica.
   *
   * @param hasTimes false once the request has run: a leader that resumes pauses log time
   */
  describe(hasTimes: boolean): unknown {
    return this.cluster.nodes.map(({ heard, partitions }) => ({
      heard,
      partitions: partitions.map(({ id, keyspace: { committed } }) => {
        const leaders = this.cluster.node(1).partition(id).keyspace.committed;
        deepStrictEqual(committed.stateDigest, leaders.stateDigest, 'the replicas differ');
        const leases = [0, committed.hiddenDatabaseOf(0)].flatMap((db) => [...committed.list(db)]);
        const keys = leases.map((lease) => {
          const { db, key, token, value, expiresAtMs } = lease;
          const elements = isCollection(lease) ? collectionOf(lease).slice() : [];
          const content = [value, ...elements.map((it) => `${it.name} ${it.value} ${it.score}`)];
          const hasTimesInside = db > 0 || lease.type === 'holders' || key === 'c';
          const shown = hasTimes || !hasTimesInside ? content : content.length;
          return `${db} ${key} ${token} ${shown} ${hasTimes ? expiresAtMs : expiresAtMs !== NEVER}`;
        });
        return [committed.lastToken, [...committed.scripts.keys()], keys.sort()];
      }),
    }));
  }

  #send(): Answer {
    const { call, form } = this.#trial;
    if (form === 'alone') return this.#victim.say(call);
    if (form === 'in a script') return this.#victim.run('EVAL', script, '0', ...call.split(' '));
    return this.#victim.transaction(
      'PUBLISH channel first',
      'SCRIPT LOAD return(1)',
      call,
      'INCR last',
    );
  }
}
