import { assertNever } from '../../../src/base/errors.ts';

/** The keys that all pipelining clients share. They are in one slot, and so in one partition. */
export const pipelineKeys = {
  trail: '{pipeline}trail',
  count: '{pipeline}count',
  flag: '{pipeline}flag',
  list: '{pipeline}list',
  lock: '{pipeline}lock',
} as const;

/** The values of these keys; null if a key doesn't exist. */
export interface PipelineState {
  readonly trail: string | null;
  readonly count: string | null;
  readonly flag: string | null;
  readonly list: readonly string[];
  readonly lock: { readonly owner: string; readonly token: number } | null;
}

export type StepKind =
  | 'append'
  | 'getset'
  | 'incr'
  | 'push'
  | 'script'
  | 'large-script'
  | 'exec'
  | 'set-nx'
  | 'lock'
  | 'unlock'
  | 'wait-lock'
  | 'pop'
  | 'wait-pop'
  | 'get-trail'
  | 'get-count'
  | 'length'
  | 'large-read';

/**
 * One command or transaction of a pipeline. A write leaves the step's id in the value that it
 * writes, so the log shows which steps ran, and in which order.
 */
export interface Step {
  readonly id: number;
  readonly kind: StepKind;
  /** Only for `lock` and `unlock`. An `unlock` releases the lock of the step before it. */
  readonly isEphemeral?: boolean;
}

/** A reply as a plain value. */
export type Plain = string | number | null | readonly Plain[];

/** More than a receipt can hold. */
const paddingBytes = 5_000;
const padding = 'x'.repeat(paddingBytes);
const readLua = "return (redis.call('GET', KEYS[1]) or '') .. string.rep('x', ARGV[1])";
const writeLua = `redis.call('APPEND', KEYS[1], ARGV[2]) ${readLua}`;
const ttlMs = '1000';
const waitMs = 1_500;

/** Returns the requests of a step. The reply to the last one is that of the step. */
export function requestsOf({ id, kind, isEphemeral }: Step): readonly (readonly string[])[] {
  const { trail, count, flag, list, lock } = pipelineKeys;
  const mark = `${id};`;
  const durability = isEphemeral === true ? ['EPHEMERAL'] : [];
  switch (kind) {
    case 'append':
      return [['APPEND', trail, mark]];
    case 'getset':
      return [['GETSET', trail, mark]];
    case 'incr':
      return [['INCRBY', count, `${id}`]];
    case 'push':
      return [['RPUSH', list, `${id}`]];
    case 'script':
      return [['EVAL', writeLua, '1', trail, '0', mark]];
    case 'large-script':
      return [['EVAL', writeLua, '1', trail, `${paddingBytes}`, mark]];
    case 'exec':
      return [['MULTI'], ['DEL', flag], ['APPEND', trail, mark], ['EXEC']];
    case 'set-nx':
      return [['SET', flag, `${id}`, 'NX']];
    case 'lock':
      return [['KLOCK', lock, `${id}`, ttlMs, ...durability]];
    case 'unlock':
      return [['KUNLOCK', lock, `${id - 1}`, ...durability]];
    case 'wait-lock':
      return [['KLOCK', lock, `${id}`, ttlMs, 'WAIT', `${waitMs}`]];
    case 'pop':
      return [['LPOP', list]];
    case 'wait-pop':
      return [['BLPOP', list, `${waitMs / 1_000}`]];
    case 'get-trail':
      return [['GET', trail]];
    case 'get-count':
      return [['GET', count]];
    case 'length':
      return [['LLEN', list]];
    case 'large-read':
      return [['EVAL_RO', readLua, '1', trail, `${paddingBytes}`]];
    default:
      return assertNever(kind);
  }
}

/** Returns the reply of a step that has changed the state from `before` to `after`. */
export function writeReplyOf(kind: StepKind, before: PipelineState, after: PipelineState): Plain {
  const trail = after.trail ?? '';
  const replies: Partial<Record<StepKind, Plain>> = {
    append: trail.length,
    getset: before.trail,
    incr: Number(after.count),
    push: after.list.length,
    script: trail,
    'large-script': trail + padding,
    exec: [before.flag === null ? 0 : 1, trail.length],
    'set-nx': 'OK',
    lock: after.lock?.token ?? null,
    'wait-lock': after.lock?.token ?? null,
    unlock: 1,
    pop: before.list[0] ?? null,
    'wait-pop': [pipelineKeys.list, before.list[0] ?? null],
  };
  return replies[kind] ?? null;
}

/** Returns the reply of a read or a refused write; undefined if the step would change the state. */
export function readReplyOf({ id, kind }: Step, state: PipelineState): Plain | undefined {
  const replies: Partial<Record<StepKind, Plain | undefined>> = {
    'get-trail': state.trail,
    'get-count': state.count,
    length: state.list.length,
    'large-read': (state.trail ?? '') + padding,
    'set-nx': state.flag === null ? undefined : null,
    lock: state.lock === null ? undefined : null,
    unlock: state.lock?.owner === `${id - 1}` ? undefined : 0,
    pop: state.list.length === 0 ? null : undefined,
    // A wait can also end because the time was over before the request reached a leader.
    'wait-lock': null,
    'wait-pop': null,
  };
  return replies[kind];
}

/** Whether a reply says that the step changed nothing. */
export function isWithoutEffect(kind: StepKind, reply: Plain): boolean {
  if (readKinds.has(kind)) return true;
  return kind === 'unlock' ? reply === 0 : reply === null && kind !== 'getset';
}

const readKinds: ReadonlySet<StepKind> = new Set([
  'get-trail',
  'get-count',
  'length',
  'large-read',
]);
