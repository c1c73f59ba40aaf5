import { expect } from 'vitest';
import { type Answer, plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';

export type Args = readonly string[] | string;

export const REFUSED = expect.stringMatching(/^TRYAGAIN .* "fencepost cluster end-recovery"$/);
const words = (args: Args) => (typeof args === 'string' ? args.split(' ') : args);
export const script = (text: string, ...values: string[]) => ['EVAL', text, '1', 'k', ...values];

/** Node 2 leads. The period begins after the commands in `restored`, and node 1 forwards. */
export function recover(...restored: readonly Args[]) {
  return recoverCluster(new SmallCluster().lead(2), restored);
}

export function recoverCluster(cluster: SmallCluster, restored: readonly Args[]) {
  const send = (args: Args): Answer => {
    const answer = cluster
      .node(1)
      .open()
      .run(...words(args));
    cluster.settle();
    return answer;
  };
  const ask = (args: Args) => plainReply(send(args));
  for (const args of restored) expect(`${ask(args)}`).not.toMatch(/^[A-Z]{3,} /);
  const begin = () => {
    const partition = cluster.node(Math.min(2, cluster.ids.length)).partition(1);
    partition.policies.recovery.callFor(partition.keyspace);
    cluster.run(50);
  };
  begin();
  return { cluster, send, ask, begin };
}

export const redlock = `if redis.call('exists', KEYS[1]) == 1 then return 0 end
  redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2]) return 1`;
export const spring = `local owner = redis.call('get', KEYS[1])
  if owner == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) end
  if owner then return 0 end redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2]) return 1`;
export const extend = `if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
  return redis.call('pexpire', KEYS[1], ARGV[2])`;
export const enter = `if redis.call('exists', KEYS[1]) == 1
  and redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return 0 end
  redis.call('hincrby', KEYS[1], ARGV[1], 1) return redis.call('pexpire', KEYS[1], ARGV[2])`;
export const leave = `local latch = 'redisson_unlock_latch:{k}:1'
  if redis.call('get', latch) or redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return nil end
  if redis.call('hincrby', KEYS[1], ARGV[1], -1) > 0 then redis.call('pexpire', KEYS[1], ARGV[2])
  else redis.call('del', KEYS[1]) end
  redis.call('set', latch, 1, 'px', ARGV[2]) return 1`;
export const permit = `if redis.call('zcard', KEYS[1]) >= 3 then return 0 end
  redis.call('zadd', KEYS[1], 1, ARGV[1])
  if redis.call('pttl', KEYS[1]) < tonumber(ARGV[2]) then
  redis.call('pexpire', KEYS[1], ARGV[2]) end return 1`;
export const renewPermit = `if not redis.call('zscore', KEYS[1], ARGV[1]) then return 0 end
  redis.call('zadd', KEYS[1], 2, ARGV[1]) return redis.call('pexpire', KEYS[1], ARGV[2])`;
export const steal = `if tonumber(redis.call('get', KEYS[1]) or 0) > 5 then return 0 end
  redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2]) return 1`;
