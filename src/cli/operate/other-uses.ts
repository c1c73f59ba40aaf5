import { typedName, usagesOf } from './command-usage.ts';
import type { Info } from './redis-servers.ts';

/** A use of Redis other than locks, which must not move to Fencepost. */
export interface OtherUse {
  readonly kind: 'queues' | 'cache';
  /** The commands and settings that suggest it. */
  readonly signs: readonly string[];
}

/**
 * Guesses from `INFO` what else these servers hold. Some lock libraries use the same commands, so
 * the result never changes the verdict.
 */
export function otherUsesOf(infos: readonly Info[]): readonly OtherUse[] {
  const used = usagesOf(infos).map(({ command }) => command);
  const calledOf = (names: readonly string[]): readonly string[] =>
    used.filter((name) => names.includes(name)).map(typedName);
  const uses: readonly OtherUse[] = [
    { kind: 'queues', signs: calledOf(queueCommands) },
    { kind: 'cache', signs: [...calledOf(cacheCommands), ...new Set(infos.flatMap(cacheSignsOf))] },
  ];
  return uses.filter(({ signs }) => signs.length > 0);
}

export function describeOtherUse({ kind, signs }: OtherUse): string {
  const [subject, risk] = descriptions[kind];
  const advice = 'Give the locks their own connection, and move only that one.';
  const warning = `Warning: this Redis may also hold ${subject} (${signs.join(', ')}).`;
  return `${warning}\n${risk}\n${advice}\n`;
}

const descriptions = {
  queues: ['queues', 'Fencepost limits the size of a list, and frameworks may drop refused jobs.'],
  cache: ['a cache', 'Fencepost evicts nothing, refuses large values, and a flush ends its locks.'],
} as const;

const queueCommands = `
  lpush rpush lpop rpop blpop brpop lmove blmove lmpop blmpop rpoplpush brpoplpush bzpopmin
  bzpopmax xadd xreadgroup`
  .trim()
  .split(/\s+/);

/** These overwrite or delete keys whatever their owner is, or read many values at once. */
const cacheCommands = ['setex', 'psetex', 'mset', 'mget', 'flushdb', 'flushall'];

/** A lock is read about once for each SET, and a cache entry many times. */
const readsPerWriteMax = 10;

function cacheSignsOf(info: Info): readonly string[] {
  const calls = new Map(usagesOf([info]).map((usage) => [usage.command, usage.calls]));
  const writeCount = (calls.get('set') ?? 0) + (calls.get('setnx') ?? 0);
  // Extensions read the lock too.
  const extensionCount = (calls.get('pexpire') ?? 0) + (calls.get('expire') ?? 0);
  const isMostlyRead =
    (calls.get('get') ?? 0) > readsPerWriteMax * (writeCount + extensionCount + 1);
  // Hosted services set a `volatile` policy by default, so it shows no intention.
  const policy = info.get('maxmemory_policy') ?? '';
  return [
    ...(isMostlyRead ? ['far more GET than SET'] : []),
    ...(policy.startsWith('allkeys-') ? [`maxmemory-policy ${policy}`] : []),
    ...(Number(info.get('evicted_keys')) > 0 ? ['evicted keys'] : []),
  ];
}
