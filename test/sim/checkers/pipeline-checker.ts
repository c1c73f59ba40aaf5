import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import type { Lease } from '../../../src/keyspace/lease.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { stringsOf } from '../clients/collection-request.ts';
import {
  isWithoutEffect,
  type PipelineState,
  type Plain,
  pipelineKeys,
  readReplyOf,
  requestsOf,
  type Step,
  writeReplyOf,
} from '../clients/pipeline-step.ts';
import { type Circumstances, mayBeUncertain } from './certainty.ts';
import { hadNoEffect, type Span, spanOfRefusal } from './reply-checker.ts';
import { check, couldFail } from './violation.ts';

/** A step that was sent. A *position* counts the committed changes of the shared keys. */
interface Sent {
  readonly step: Step;
  /** The steps of its connection, oldest first, including this one. */
  readonly connection: readonly Sent[];
  /** For a refused acquisition, this moves back to its date; see `spanOfRefusal`. */
  sentAt: number;
  /** The highest id when this step was answered. Steps with higher ids follow it in the log. */
  lastIdAtReply: number;
  /** Whether a machine lost power before the entry behind its ephemeral reply was committed. */
  mayBeUndone: boolean;
  /** Undefined until a node has read the step. */
  findCircumstances?: () => Circumstances;
  /** The position after its effect. */
  ranAt: number | undefined;
  /** `done` and `no-effect` follow from a reply; `down` stands for CLUSTERDOWN or LATE. */
  answer: 'done' | 'no-effect' | 'down' | undefined;
}

/**
 * Checks that the commands of pipelining clients run exactly once, in their connection's order, and
 * get their real reply. It follows the committed log, in which each write names its step.
 */
export class PipelineChecker {
  readonly #sent = new Map<number, Sent>();
  readonly #connections = new Map<number, Sent[]>();
  #state: PipelineState = { trail: null, count: null, flag: null, list: [], lock: null };
  /** By position. */
  readonly #states: PipelineState[] = [this.#state];
  /** When each position was reached. */
  readonly #reachedAtMicros = [0];
  readonly #nowMicros: () => number;
  /** The positions at which elements were removed that no client has received so far. */
  readonly #undelivered = new Map<string, number>();
  /** Ephemeral replies can precede the commit, so they are checked at the end. */
  readonly #early: { readonly sent: Sent; readonly reply: Plain }[] = [];
  /** The highest id of a committed step. */
  #lastRunId = 0;
  #lastId = 0;
  checkedCount = 0;

  constructor(nowMicros: () => number) {
    this.#nowMicros = nowMicros;
  }

  nextId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  sent(connectionId: number, step: Step): void {
    const connection = this.#connections.get(connectionId) ?? [];
    this.#connections.set(connectionId, connection);
    const sent: Sent = {
      step,
      connection,
      sentAt: this.#position,
      lastIdAtReply: Number.POSITIVE_INFINITY,
      mayBeUndone: false,
      ranAt: undefined,
      answer: undefined,
    };
    connection.push(sent);
    this.#sent.set(step.id, sent);
  }

  /** Records that a node has read the step. */
  read(id: number, findCircumstances: () => Circumstances): void {
    const sent = this.#get(id);
    sent.findCircumstances = findCircumstances;
  }

  /** Records that a machine has lost power, which can undo uncommitted ephemeral steps. */
  powerLost(): void {
    for (const sent of this.#sent.values()) {
      const hasRun = sent.ranAt !== undefined && !mayRepeat(sent);
      // A refusal has no effect, but may have read the uncommitted change of another step.
      const isCommitted = hasRun || this.#lastRunId > sent.lastIdAtReply;
      if (!isCommitted) sent.mayBeUndone = true;
    }
  }

  committed(effect: AppliedEffect): void {
    if (effect.kind === 'put') this.#put(effect.lease);
    else if (effect.kind === 'delete' || effect.kind === 'expire') this.#remove(effect);
    else if (effect.kind === 'set-expiry' && effect.lease.key === pipelineKeys.lock) {
      // An acquisition by the owner extends its lease.
      this.#advance(this.#state, Number(effect.lease.value));
    }
  }

  /** Records that a connection has ended. */
  lost(connectionId: number): void {
    for (const sent of this.#connections.get(connectionId) ?? []) freeze(sent);
  }

  answered(id: number, reply: Reply, span: Span): void {
    const sent = this.#get(id);
    if (reply.kind === 'null' && (sent.step.kind === 'set-nx' || sent.step.kind === 'lock')) {
      const { readAtMicros } = spanOfRefusal(span);
      const datedAt = this.#reachedAtMicros.findLastIndex((micros) => micros <= readAtMicros);
      sent.sentAt = Math.min(sent.sentAt, datedAt);
    }
    freeze(sent);
    sent.lastIdAtReply = this.#lastId;
    couldFail(onlyDocumented);
    if (reply.kind === 'error') return this.#failed(sent, reply.text);
    this.checkedCount += 1;
    if (sent.step.isEphemeral === true) this.#early.push({ sent, reply: plainOf(reply) });
    else this.#checkReply(sent, plainOf(reply));
  }

  /** Runs the checks that need the whole log. */
  finish(): void {
    for (const { sent, reply } of this.#early) {
      if (!sent.mayBeUndone) this.#checkReply(sent, reply);
    }
    // Only a removal that was sent earlier and never answered can explain a missing element.
    const open = [...this.#sent.values()].filter((sent) => isPop(sent) && !sent.answer);
    for (const [element, position] of this.#undelivered) {
      const { sentAt = position } = open.shift() ?? {};
      check(sentAt < position, losesNoElement, () => `element ${element}`);
    }
  }

  get #position(): number {
    return this.#states.length - 1;
  }

  #get(id: number): Sent {
    const sent = this.#sent.get(id);
    check(sent !== undefined, 'only commands that were sent run', () => `step ${id}`);
    return sent;
  }

  #put(lease: Lease): void {
    const state = this.#state;
    const { key, value, token } = lease;
    if (key === pipelineKeys.trail) {
      this.#advance({ ...state, trail: value }, Number(value.split(';').at(-2)));
    } else if (key === pipelineKeys.count) {
      const before = Number(this.#states.at(-1)?.count);
      this.#advance({ ...state, count: value }, Number(value) - before);
    } else if (key === pipelineKeys.flag) {
      this.#advance({ ...state, flag: value }, Number(value));
    } else if (key === pipelineKeys.lock) {
      this.#advance({ ...state, lock: { owner: value, token } }, Number(value));
    } else if (key === pipelineKeys.list) {
      const list = stringsOf(lease);
      if (list.length < state.list.length) this.#pop(list);
      else this.#advance({ ...state, list }, Number(list.at(-1)));
    }
  }

  #remove({ kind, key }: Extract<AppliedEffect, { readonly kind: 'delete' | 'expire' }>): void {
    const state = this.#state;
    if (key === pipelineKeys.list) this.#pop([]);
    // The rest of the transaction follows, and names the step.
    else if (key === pipelineKeys.flag) this.#state = { ...state, flag: null };
    else if (key === pipelineKeys.lock) {
      const next = this.#sent.get(Number(state.lock?.owner) + 1)?.step;
      const isRelease = kind === 'delete' && next?.kind === 'unlock';
      this.#advance({ ...state, lock: null }, isRelease ? next.id : undefined);
    }
  }

  /** A removal doesn't name its step. The reply that delivers the element does. */
  #pop(list: readonly string[]): void {
    const [element = ''] = this.#state.list;
    this.#advance({ ...this.#state, list }, undefined);
    this.#undelivered.set(element, this.#position);
    couldFail(losesNoElement);
  }

  #advance(state: PipelineState, id: number | undefined): void {
    this.#state = state;
    this.#states.push(state);
    this.#reachedAtMicros.push(this.#nowMicros());
    if (id === undefined) return;
    const sent = this.#get(id);
    if (!mayRepeat(sent))
      check(sent.ranAt === undefined, 'no command runs twice', () => nameOf(sent));
    sent.ranAt = this.#position;
    this.#lastRunId = Math.max(this.#lastRunId, id);
    checkUnrefused(sent);
    const overtaker = laterThan(sent).find(
      ({ ranAt, answer }) => ranAt !== undefined || answer === 'no-effect',
    );
    check(!overtaker, inOrder, () => `${nameOf(sent)} ran after ${nameOf(overtaker ?? sent)}`);
  }

  #failed(sent: Sent, text: string): void {
    if (hadNoEffect(text)) {
      sent.answer = 'down';
      checkUnrefused(sent);
    } else if (text.startsWith(lostReply) && sent.step.kind === 'large-script') {
      sent.answer = 'done';
      check(sent.ranAt !== undefined, 'an acknowledged command ran', () => nameOf(sent));
    } else {
      const isUncertain = /^(UNCERTAIN|UNBLOCKED) /.test(text);
      check(isUncertain, onlyDocumented, () => `${nameOf(sent)} got ${text}`);
    }
  }

  #checkReply(sent: Sent, reply: Plain): void {
    const { step } = sent;
    const got = (): string => `${nameOf(sent)} got ${JSON.stringify(reply).slice(0, 200)}`;
    const isRead = isWithoutEffect(step.kind, reply);
    sent.answer = isRead ? 'no-effect' : 'done';
    if (isPop(sent) && !isRead) this.#deliver(sent, reply, got);
    if (isRead) checkUnrefused(sent);
    else check(sent.ranAt !== undefined, 'an acknowledged command ran', got);
    // A repeated acquisition may find that the lock has gone to another owner.
    if (isRead && sent.ranAt !== undefined) return;
    const { first, last } = this.#boundsOf(sent);
    if (sent.ranAt === undefined) {
      const states = this.#states.slice(first, last + 1);
      const isSeen = states.some((state) => readReplyOf(step, state) === reply);
      return check(isSeen, 'a read sees the earlier writes of its connection, and no later', got);
    }
    check(first < sent.ranAt && sent.ranAt <= last, inOrder, got);
    const [before = this.#state, after = this.#state] = this.#states.slice(sent.ranAt - 1);
    const wanted = JSON.stringify(writeReplyOf(step.kind, before, after));
    check(wanted === JSON.stringify(reply), 'a command gets its real reply', () => {
      return `${got()}, not ${wanted.slice(0, 200)}`;
    });
  }

  #deliver(sent: Sent, reply: Plain, got: () => string): void {
    const element = String(Array.isArray(reply) ? reply[1] : reply);
    sent.ranAt = this.#undelivered.get(element);
    check(this.#undelivered.delete(element), 'a queue delivers an element once', got);
  }

  /** Returns the positions between the earlier and the later writes of the step's connection. */
  #boundsOf(sent: Sent): { readonly first: number; readonly last: number } {
    const positionsOf = (steps: readonly Sent[]): readonly number[] =>
      steps.flatMap(({ ranAt }) => ranAt ?? []);
    const earlier = sent.connection.slice(0, sent.connection.lastIndexOf(sent));
    return {
      first: Math.max(sent.sentAt, ...positionsOf(earlier)),
      last: Math.min(this.#position + 1, ...positionsOf(laterThan(sent))) - 1,
    };
  }
}

const inOrder = 'the commands of a connection run in order';
const onlyDocumented = 'only documented errors occur';
const losesNoElement = 'no popped element is lost';
const lostReply = 'ERR the command ran, but its reply';

const acquisitions: ReadonlySet<Step['kind']> = new Set(['lock', 'wait-lock', 'set-nx']);

/** Where another write gets UNCERTAIN, an acquisition runs again, because that is harmless. */
function mayRepeat({ step, findCircumstances }: Sent): boolean {
  if (!acquisitions.has(step.kind) || findCircumstances === undefined) return false;
  return mayBeUncertain(findCircumstances());
}

/** Stops following the step's process, which would otherwise stay in memory after it has ended. */
function freeze(sent: Sent): void {
  const seen = sent.findCircumstances?.();
  if (seen !== undefined) sent.findCircumstances = () => seen;
}

function checkUnrefused(sent: Sent): void {
  const hasRun = sent.ranAt !== undefined;
  if (sent.answer === 'down') {
    check(!hasRun, 'a command that got LATE or CLUSTERDOWN never runs', () => nameOf(sent));
  } else if (sent.answer === 'no-effect' && !mayRepeat(sent)) {
    check(!hasRun, 'a refused command has no effect', () => nameOf(sent));
  }
}

function laterThan(sent: Sent): readonly Sent[] {
  return sent.connection.slice(sent.connection.lastIndexOf(sent) + 1);
}

function isPop({ step }: Sent): boolean {
  return step.kind === 'pop' || step.kind === 'wait-pop';
}

function nameOf({ step }: Sent): string {
  const requests = requestsOf(step).map((args) => args.join(' '));
  return `step ${step.id} (${requests.join('; ')})`;
}

function plainOf(reply: Reply): Plain {
  if (reply.kind === 'array') return reply.items.map(plainOf);
  if (reply.kind === 'integer') return Number(reply.value);
  if (reply.kind === 'bulk') return reply.value;
  if (reply.kind === 'simple') return reply.text;
  return reply.kind === 'null' || reply.kind === 'null-array' ? null : reply.kind;
}
