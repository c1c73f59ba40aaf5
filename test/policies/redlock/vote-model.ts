import { limits } from '../../../src/base/limits.ts';
import type * as votesModule from '../../../src/policies/redlock/votes.ts';
import {
  exceeds,
  type Level,
  NO_HOLD,
  type RedlockVotes,
} from '../../../src/policies/redlock/votes.ts';

/*
 * Explores every state that one owner can reach with the rule of `votes.ts`, breadth first. States
 * that differ only in the clock or in the numbering of the nodes have the same hash.
 *
 * The rival needs no state. It takes the key whenever that is free, and a request that it blocks
 * has the effect of a lost one. Lost replies need none either, because the client may always act
 * as if it hadn't received them.
 */

export type Rule = typeof votesModule;

export interface Bounds {
  readonly nodeCount: number;
  readonly requestCount: number;
  /** `set` is SET NX. `script` also succeeds if its owner holds the key. */
  readonly acquisition: 'set' | 'script';
  readonly ttlsMs: readonly number[];
  /** A kind of violation that ends the search. */
  readonly goal?: string;
}

export interface ListBounds extends Bounds {
  /** May be infinite, because all leases and records expire. */
  readonly tickCount: number;
  /** Whether the client also extends a lock on which it no longer relies. */
  readonly extendsLapsed: boolean;
}

export interface OneAddressBounds extends Bounds {
  /**
   * With `resent`, any node may get an acquisition of a free key, or a repeated one. The client
   * sends no other: a second node would accept one with a shorter time to live, and apply it.
   */
  readonly route: 'one node' | 'resent';
}

export interface Result {
  readonly stateCount: number;
  /** The shortest trace to each kind of violation. */
  readonly violations: Readonly<Record<string, string>>;
}

/** One tick is shorter than `limits.votesMsMin`, and two are longer. */
const tickMs = 20_000;

interface Request {
  readonly kind: Bounds['acquisition'] | 'extend' | 'release';
  readonly ttlMs: number;
  readonly name: string;
}

const RELEASE: Request = { kind: 'release', ttlMs: 0, name: 'release' };

/** Here and below, an expiry of 0 means that the key is free. */
interface Cluster {
  readonly nowMs: number;
  readonly endMs: number;
  readonly grantNodeId: number;
  readonly record: { readonly votes: RedlockVotes; readonly dueMs: number } | undefined;
}

const EMPTY: Cluster = { nowMs: tickMs, endMs: 0, grantNodeId: 0, record: undefined };

/** An address of a list: its requests in flight, and the expiry on a separate server there. */
interface Address {
  readonly queue: readonly Request[];
  readonly endMs: number;
}

/** `askedMs` is the expiry that the latest round asks for, counted from the send. */
const NO_ROUND = { askedMs: 0, okCount: 0, separateOkCount: 0 };

const IDLE = {
  ...NO_ROUND,
  cluster: EMPTY,
  sentCount: 0,
  phase: 'idle' as 'idle' | 'acquiring' | 'holding',
  reliedMs: 0,
  /** When the rival first got the key from an owner that hasn't released it. */
  lostAtMs: Infinity,
  hasLostRelease: false,
};

type ListState = Readonly<typeof IDLE & { addresses: readonly Address[]; ticksLeft: number }>;

/**
 * Explores a Redlock client that keeps its owner, and doesn't wait for slow nodes. The violations:
 *
 *   weak lease         the lease ends before the client stops relying on it
 *     after a loss     the same, but the rival has had the key, and separate servers have no quorum
 *   lease stays        the last round was a release, and it has reached all nodes
 *   hidden loss        the rival has had the key, and only the cluster gives an extension a quorum
 *   hidden old loss    the same, at least `limits.votesMsMin` after the loss
 */
export function exploreList(rule: Rule, bounds: ListBounds): Result {
  const quorum = (bounds.nodeCount >> 1) + 1;
  const empty = nodeIdsOf(bounds).map(() => ({ queue: [], endMs: 0 }));
  const start: ListState = { ...IDLE, addresses: empty, ticksLeft: bounds.tickCount };

  function* deliver(state: ListState, address: Address, at: number): Generator<Step<ListState>> {
    const [request, ...queue] = address.queue;
    if (request === undefined) return;
    const { nowMs } = state.cluster;
    const withEnd = (endMs: number) => state.addresses.with(at, { queue, endMs });
    const hasLostRelease = state.hasLostRelease || request === RELEASE;
    const name = `${request.name} via ${at + 1}`;
    yield [`lose ${name}`, { ...state, addresses: withEnd(address.endMs), hasLostRelease }];
    const [isOk, cluster] = runOnCluster(rule, state.cluster, request, at + 1);
    const [isSeparateOk, endMs] = runOnServer(address.endMs, request, nowMs);
    const next = { ...withCluster(state, cluster, nowMs), addresses: withEnd(endMs) };
    if (queue.length > 0 || state.askedMs === 0) return yield [name, next];
    const okCount = state.okCount + Number(isOk);
    const isExtension = request.kind === 'extend';
    const separateOkCount = state.separateOkCount + Number(isSeparateOk && isExtension);
    if (okCount < quorum) return yield [name, { ...next, okCount, separateOkCount }];
    const held: ListState = { ...next, ...NO_ROUND, phase: 'holding', reliedMs: state.askedMs };
    if (state.lostAtMs > nowMs || separateOkCount >= quorum) return yield [name, held];
    const isRecent = nowMs - state.lostAtMs < limits.votesMsMin;
    yield [name, held, isRecent ? 'hidden loss' : 'hidden old loss'];
  }

  function* moves(state: ListState): Generator<Step<ListState>> {
    for (const [at, address] of state.addresses.entries()) yield* deliver(state, address, at);
    if (state.ticksLeft > 0) yield ['tick', wait(rule, state)];
    if (state.sentCount === bounds.requestCount) return;
    const mayExtend = bounds.extendsLapsed || state.reliedMs > 0;
    const requests = {
      idle: requestsOf(bounds.acquisition, bounds),
      acquiring: [RELEASE],
      holding: [...(mayExtend ? requestsOf('extend', bounds) : []), RELEASE],
    }[state.phase];
    for (const request of requests) yield [`send ${request.name}`, send(state, request)];
  }

  function check({ cluster, addresses, reliedMs, phase, hasLostRelease, lostAtMs }: ListState) {
    if (cluster.endMs < reliedMs) {
      const isProtected = addresses.filter(({ endMs }) => endMs >= reliedMs).length >= quorum;
      return isProtected || lostAtMs === Infinity ? 'weak lease' : 'weak lease after a loss';
    }
    const isDone = phase === 'idle' && addresses.every(({ queue }) => queue.length === 0);
    return isDone && !hasLostRelease && cluster.endMs > 0 ? 'lease stays' : undefined;
  }

  return explore({ start, moves, check, hash: hashList }, bounds);
}

/** Explores a client that waits for each reply, while a proxy picks the nodes. */
export function exploreOneAddress(rule: Rule, bounds: OneAddressBounds): Result {
  const start = { cluster: EMPTY, endMs: 0, sentCount: 0, last: RELEASE, acquiredVia: 0 };
  type State = typeof start;
  const several = -1;
  const isResent = bounds.route === 'resent';
  const acquisitions = requestsOf(bounds.acquisition, bounds);
  const requests = [...acquisitions, ...requestsOf('extend', bounds), RELEASE];

  function run(state: State, request: Request, nodeId: number): Step<State> {
    const [isOk, cluster] = runOnCluster(rule, state.cluster, request, nodeId);
    const [isServerOk, serverEndMs] = runOnServer(state.endMs, request, cluster.nowMs);
    // A refusal promises nothing, so it counts as a wrong reply and not as a weak lease too.
    const endMs = isOk ? serverEndMs : state.endMs;
    let { acquiredVia } = state;
    if (acquisitions.includes(request) && acquiredVia !== nodeId) {
      acquiredVia = acquiredVia === 0 ? nodeId : several;
    }
    const next = { cluster, endMs, sentCount: state.sentCount + 1, last: request, acquiredVia };
    const name = `${request.name} via ${nodeId}`;
    const isShort = request !== RELEASE && cluster.endMs < cluster.nowMs + request.ttlMs;
    if (isOk && isShort) return [name, next, 'weak lease'];
    if (isOk === isServerOk || (acquiredVia === several && isOk)) return [name, next];
    return [name, next, `${request.kind} ${isOk ? 'succeeds' : 'fails'}`];
  }

  function* moves(state: State): Generator<Step<State>> {
    const cluster = tick(rule, state.cluster);
    yield ['tick', { ...state, cluster, endMs: state.endMs < cluster.nowMs ? 0 : state.endMs }];
    if (state.sentCount === bounds.requestCount) return;
    for (const request of requests) {
      const mayAcquire = request === state.last || state.endMs === 0;
      const acquiring = isResent ? nodeIdsOf(bounds).filter(() => mayAcquire) : [1];
      const nodeIds = acquisitions.includes(request) ? acquiring : nodeIdsOf(bounds);
      for (const nodeId of nodeIds) yield run(state, request, nodeId);
    }
  }

  function check({ cluster, endMs, acquiredVia }: State) {
    if (cluster.endMs < endMs) return 'weak lease';
    return cluster.endMs > endMs && acquiredVia !== several ? 'lease stays' : undefined;
  }

  function hash({ cluster, endMs, sentCount, last, acquiredVia }: State): string {
    const nodes = nodeIdsOf(bounds).map((id) => `${hashNode(cluster, id)} ${id === acquiredVia}`);
    const client = [
      leftOf(cluster, endMs),
      sentCount,
      acquiredVia === several,
      isResent && last.name,
    ];
    return [hashCluster(cluster), ...nodes.sort(), client].join('|');
  }

  return explore({ start, moves, check, hash }, bounds);
}

type Step<State> = readonly [name: string, next: State, violation?: string];

interface Model<State> {
  readonly start: State;
  moves(state: State): Iterable<Step<State>>;
  check(state: State): string | undefined;
  hash(state: State): string;
}

/** Continues after a step with a wrong reply, so that it can't hide a wrong lease. */
function explore<State>(model: Model<State>, { goal }: Bounds): Result {
  const seen = new Set([model.hash(model.start)]);
  const violations: Record<string, string> = {};
  let frontier = [{ state: model.start, trace: '' }];
  while (frontier.length > 0 && (goal === undefined || !(goal in violations))) {
    const reached: typeof frontier = [];
    for (const { state, trace } of frontier) {
      for (const [name, next, ofStep] of model.moves(state)) {
        const ofState = model.check(next);
        const violation = ofState ?? ofStep;
        if (violation !== undefined) violations[violation] ??= trace + name;
        if (ofState !== undefined) continue;
        const { size } = seen;
        if (seen.add(model.hash(next)).size > size) {
          reached.push({ state: next, trace: `${trace}${name}; ` });
        }
      }
    }
    frontier = reached;
  }
  return { stateCount: seen.size, violations };
}

function send(state: ListState, request: Request): ListState {
  const addresses = state.addresses.map((it) => ({ ...it, queue: [...it.queue, request] }));
  const askedMs = request === RELEASE ? 0 : state.cluster.nowMs + request.ttlMs;
  const reliedMs = Math.min(state.reliedMs, askedMs);
  const sentCount = state.sentCount + 1;
  const sent = { ...state, ...NO_ROUND, addresses, askedMs, reliedMs, sentCount };
  if (request === RELEASE) return { ...sent, phase: 'idle', lostAtMs: Infinity };
  return request.kind === 'extend' ? sent : { ...sent, phase: 'acquiring' };
}

function wait(rule: Rule, state: ListState): ListState {
  const next = withCluster(state, tick(rule, state.cluster), state.cluster.endMs);
  const live = (endMs: number): number => (endMs < next.cluster.nowMs ? 0 : endMs);
  const addresses = state.addresses.map((it) => ({ ...it, endMs: live(it.endMs) }));
  const round = live(state.askedMs) === 0 ? NO_ROUND : {};
  const ticksLeft = state.ticksLeft - 1;
  return { ...next, ...round, addresses, reliedMs: live(state.reliedMs), ticksLeft };
}

function withCluster(state: ListState, cluster: Cluster, freeAtMs: number): ListState {
  const isLost = state.phase === 'holding' && cluster.endMs === 0 && state.lostAtMs === Infinity;
  return { ...state, cluster, lostAtMs: isLost ? freeAtMs : state.lostAtMs };
}

function hashList(state: ListState): string {
  const { cluster, askedMs, reliedMs, lostAtMs } = state;
  const nodes = state.addresses.map(({ queue, endMs }, at) => {
    const names = queue.map(({ name }) => name);
    return `${names} ${leftOf(cluster, endMs)} ${hashNode(cluster, at + 1)}`;
  });
  const times = [askedMs, reliedMs, lostAtMs + limits.votesMsMin].map((ms) => leftOf(cluster, ms));
  const round = `${state.phase} ${state.okCount} ${state.separateOkCount} ${times}`;
  const client = `${state.sentCount} ${state.ticksLeft} ${+state.hasLostRelease} ${round}`;
  return [hashCluster(cluster), client, ...nodes.sort()].join('|');
}

/** Runs a request on one Redis server, and returns its success and the new expiry. */
function runOnServer(endMs: number, { kind, ttlMs }: Request, nowMs: number): [boolean, number] {
  const isOk = kind === 'script' || (kind === 'set') === (endMs === 0);
  if (!isOk) return [false, endMs];
  return [true, kind === 'release' ? 0 : nowMs + ttlMs];
}

/** Calls the rule as `counting-votes.ts` and `ballot.ts` do for a string. */
function runOnCluster(
  rule: Rule,
  cluster: Cluster,
  request: Request,
  nodeId: number,
): [boolean, Cluster] {
  const { nowMs, endMs, record } = cluster;
  const { kind } = request;
  const isHeld = endMs > 0;
  const grantNodeId = isHeld ? cluster.grantNodeId : nodeId;
  if (record === undefined && grantNodeId === nodeId) {
    const [isOk, newEndMs] = runOnServer(endMs, request, nowMs);
    return [isOk, { nowMs, endMs: newEndMs, grantNodeId, record }];
  }
  const arrival = { nodeId, nowMs };
  const votes = record
    ? rule.followLease(record.votes, levelOf(endMs), nowMs)
    : rule.firstVote(grantNodeId, levelOf(endMs));
  const hasVote = isHeld && rule.hasVote(votes, arrival);
  if (kind === 'set' && hasVote) {
    const confirmed = rule.confirm(votes, arrival);
    return [false, confirmed === votes ? cluster : store(cluster, confirmed)];
  }
  const acquires = kind === 'set' || kind === 'script';
  const isRefused =
    (acquires && !hasVote && rule.mayBeOutdated(votes, arrival)) ||
    (kind === 'extend' && !hasVote && (!isHeld || rule.mustHaveVote(votes, arrival))) ||
    (kind === 'release' && !isHeld && !rule.awaitsRelease(votes, arrival));
  if (isRefused) return [false, cluster];
  const level = kind === 'release' ? NO_HOLD : [nowMs + request.ttlMs];
  const after = rule.cast(votes, arrival, {
    level,
    isAcquisition: acquires && !hasVote,
    onlyAddsVote: kind === 'set' && isHeld,
    isFinal: false,
  });
  const next = { nowMs, endMs: after.lease[0] ?? 0, grantNodeId, record };
  const [first, second] = after.nodes;
  const isImplied = !record && !second && first !== undefined && !exceeds(first.level, level);
  return [true, isImplied ? next : store(next, after)];
}

/** Advances the clock, and renews or drops the record as `renewRecord` does for a young lease. */
function tick(rule: Rule, cluster: Cluster): Cluster {
  const at = (nowMs: number): Cluster => {
    return { ...cluster, nowMs, endMs: cluster.endMs < nowMs ? 0 : cluster.endMs };
  };
  const next = at(cluster.nowMs + tickMs);
  if (cluster.record === undefined || cluster.record.dueMs > next.nowMs) return next;
  const due = at(cluster.record.dueMs);
  const votes = rule.followLease(cluster.record.votes, levelOf(due.endMs), due.nowMs);
  const isNeeded = due.endMs > 0 || Math.max(votes.unawareUntilMs, keptUntilMs(votes)) > due.nowMs;
  return { ...next, record: isNeeded ? store(due, votes).record : undefined };
}

function store(cluster: Cluster, votes: RedlockVotes): Cluster {
  const isEmpty = votes.nodes.length === 1 && votes.nodes[0]?.hasReleased === true;
  const dueMs = Math.max(keptUntilMs(votes), cluster.nowMs + limits.votesMsMin);
  return { ...cluster, record: isEmpty ? undefined : { votes, dueMs } };
}

function keptUntilMs({ nodes, lease }: RedlockVotes): number {
  return Math.max(0, ...nodes.map(({ level }) => (exceeds(level, lease) ? (level[0] ?? 0) : 0)));
}

function hashCluster(cluster: Cluster): string {
  if (cluster.record === undefined) return `${leftOf(cluster, cluster.endMs)}`;
  const { votes, dueMs } = cluster.record;
  const times = [cluster.endMs, dueMs, votes.unawareUntilMs, ...votes.lease];
  return `${times.map((ms) => leftOf(cluster, ms))} ${+votes.isList}${+votes.isReleased}`;
}

function hashNode(cluster: Cluster, id: number): string {
  if (cluster.record === undefined)
    return cluster.endMs > 0 && cluster.grantNodeId === id ? 'g' : '';
  const { nodes, lease } = cluster.record.votes;
  const vote = nodes.find(({ nodeId }) => nodeId === id);
  if (vote === undefined) return '';
  const times = vote.level.map((ms) => leftOf(cluster, ms));
  return `${times},${+exceeds(vote.level, lease)}${+vote.hasReleased}`;
}

/** Returns the seconds until a time, or -1 for any time in the past. */
function leftOf({ nowMs }: Cluster, timeMs: number): number {
  return timeMs < nowMs ? -1 : (timeMs - nowMs) / 1000;
}

function levelOf(endMs: number): Level {
  return endMs === 0 ? NO_HOLD : [endMs];
}

function requestsOf(kind: Request['kind'], { ttlsMs }: Bounds): readonly Request[] {
  return ttlsMs.map((ttlMs) => ({ kind, ttlMs, name: `${kind} ${ttlMs / 1000}s` }));
}

function nodeIdsOf({ nodeCount }: Bounds): readonly number[] {
  return Array.from({ length: nodeCount }, (_, at) => at + 1);
}
