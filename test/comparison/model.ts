import type { Arrival, Wire } from './network.ts';

/*
 * The model of separate Redis servers. Two independent runs would soon differ by luck, so the model
 * replays the requests that the nodes have read, one owner at a time. On a server of its own, each
 * request that succeeds replaces the owner's expiry, and a release removes it. Where the order or
 * the outcome of requests is unknown, the model keeps all possibilities: the earliest expiry is a
 * promise to the owner, and the latest is a promise to its rivals.
 */

/** The meaning of a command. */
export interface Intent {
  readonly op: 'acquire' | 'extend' | 'release' | 'check';
  readonly args: readonly string[];
  /** Infinity removes the expiry. */
  readonly ttlMs?: number;
  /** Whether it acquires a read lock or a permit. */
  readonly isShared?: boolean;
  /** Whether it succeeds both on a free key and on the owner's own. */
  readonly acceptsBoth?: boolean;
}

/** A copy of a request that a node has read. `…At` are positions in the order of all events. */
export interface Delivery extends Arrival {
  readonly intent: Intent;
  readonly wire: Pick<Wire, 'nodeId'>;
  readonly readAt: number;
  readonly readMs: number;
  /** How far the cluster's clock was behind at least. Failovers stop it. */
  lagMs: number;
  /** Infinity as long as the request may still run. */
  doneAt: number;
  doneMs: number;
  outcome: 'pending' | 'unknown' | 'succeeded' | 'refused';
  /** Whether one server would have given the opposite reply. */
  isWrong: boolean;
}

/** The clients of one library that compete for keys. */
export interface Group {
  readonly name: string;
  readonly type: 'string' | 'zset';
  /** How many owners may share a key. */
  readonly capacity: number;
  /** Whether the clients have one address instead of a list. */
  readonly isBalanced: boolean;
  readonly hasVotes: boolean;
  /** Whether the server knows that the library never acquires after a release. */
  readonly hasOneHold: boolean;
}

export class Owner {
  readonly group: Group;
  readonly key: string;
  readonly name: string;
  readonly deliveries: Delivery[] = [];
  /** The end of the time in which the program relies on the lock. */
  reliesUntilMs = 0;
  reliesAlone = false;
  /** The time to live that it has asked for last; 0 after a release. */
  askedMs = 0;
  /** When a node has last received or answered one of its requests, or will. */
  activeMs = 0;
  isInCall = false;
  exception: string | undefined;

  constructor(group: Group, key: string, name: string) {
    this.group = group;
    this.key = key;
    this.name = name;
  }

  through(nodeId: number): readonly Delivery[] {
    return this.deliveries.filter(({ wire }) => wire.nodeId === nodeId);
  }

  /** Returns the requests that reach the server behind a node's address. */
  at(nodeId: number): readonly Delivery[] {
    return this.group.isBalanced ? this.deliveries : this.through(nodeId);
  }
}

/** The possible states of an owner on one server. */
export interface Copy {
  readonly earliestMs: number;
  readonly latestMs: number;
  readonly mayBeShared: boolean;
  readonly mayBeAlone: boolean;
}

/**
 * @param lagMs how far the cluster's clock is behind now at most
 * @param before returns the states that this request may have found, instead of the current ones
 */
export function copyOf(deliveries: readonly Delivery[], lagMs: number, before?: Delivery): Copy {
  const writes = deliveries.filter((each) => each !== before && mayHaveWritten(each));
  const last = findLast(writes, before);
  const modes = findLast(
    writes.filter(({ intent }) => intent.op === 'acquire'),
    before,
  ).map((each) => each?.intent.isShared);
  const earliest = last.map((each) => (each?.intent.ttlMs ? each.readMs + each.intent.ttlMs : 0));
  const latest = last.map((each) =>
    each?.intent.ttlMs ? each.doneMs + each.intent.ttlMs + lagSince(each, lagMs) : 0,
  );
  return {
    earliestMs: Math.min(...earliest),
    latestMs: Math.max(...latest),
    mayBeShared: modes.includes(true),
    mayBeAlone: modes.some((isShared) => isShared !== true),
  };
}

/** A reading of the log time that a pause has delayed shows too large a lag. */
export function lagSince(delivery: Delivery, lagMs: number): number {
  return Math.max(lagMs - delivery.lagMs, 0);
}

export function mayHaveWritten({ intent, outcome }: Delivery): boolean {
  return intent.op === 'release' || (intent.op !== 'check' && outcome !== 'refused');
}

/** Returns the writes that may have been the last. Undefined stands for none. */
function findLast(writes: readonly Delivery[], before?: Delivery): (Delivery | undefined)[] {
  const certain = writes.filter((each) => isCertain(each) && (!before || precedes(each, before)));
  const last = writes.filter((each) => !certain.some((later) => precedes(each, later)));
  return certain.length > 0 ? last : [undefined, ...last];
}

function isCertain({ outcome }: Delivery): boolean {
  return outcome === 'succeeded' || outcome === 'refused';
}

function precedes(one: Delivery, other: Delivery): boolean {
  const isPipelined = one.wire === other.wire && one.readAt < other.readAt && isCertain(one);
  return isPipelined || one.doneAt < other.readAt;
}
