import type { LinkConnection } from '../connection/connection.ts';
import { runtime } from '../runtime.ts';
import { backoffMs } from '../timers.ts';
import { isTemporary } from './failures.ts';
import { Link } from './link.ts';
import type { Pollers } from './pollers.ts';
import type { Copy, PendingRequest } from './request.ts';
import type { Node } from './topology.ts';

/**
 * The kinds of traffic that have connections of their own:
 *
 * - `main`: calls, and the acquisitions, waits and releases of generated owners
 * - `chosen`: those of chosen owners, whose connections may have to close after a fault
 * - `extensions`: they must not queue behind thousands of acquisitions
 * - `blocking`: each command has a connection to itself
 */
export type LaneName = 'main' | 'chosen' | 'extensions' | 'blocking';

/** The callbacks of `Nodes`, which all its lanes share. */
export interface LaneHost {
  /** No pause between connection attempts is longer than this. */
  readonly pauseMsMax: number;
  readonly pollers: Pollers;
  holdsLocks(): boolean;
  connect(lane: Lane): LinkConnection;
  avoid(node: Node): void;
  answer(copy: Copy, reply: unknown): void;
  noteQueued(request: PendingRequest): void;
  /** Finds another connection for a request, unless it is settled or served. */
  reroute(request: PendingRequest): void;
  /** Like `reroute` after a failure, which may end the request instead. */
  retry(request: PendingRequest, failure: unknown, source: Link | Node, wasSent: boolean): void;
}

interface LinkEnd {
  readonly failure: unknown;
  readonly isNodesFault: boolean;
  readonly wasOpening: boolean;
  readonly requests: readonly PendingRequest[];
}

/** After this time, a connection that hasn't logged in counts as a failure of its node. */
export const patienceMsMax = 1_000;

/** The next node is tried sooner if a node's name is slow, because nothing was sent yet. */
const lookupPatienceMs = 250;

/** One connection, and the earlier ones that have fallen silent but may still reply. */
const linkCountMax = 3;

/**
 * One kind of traffic to one node: the requests that wait to be sent, and their connection. The
 * lane reconnects and backs off for all of them.
 */
export class Lane {
  readonly node: Node;
  readonly name: LaneName;
  readonly host: LaneHost;
  /** Why the last attempt to connect has failed; undefined if it hasn't. */
  failure: unknown;
  readonly #queue = new Set<PendingRequest>();
  readonly #links = new Set<Link>();
  #current: Link | undefined;
  #failureCount = 0;
  #connectAtMs = 0;

  constructor(node: Node, name: LaneName, host: LaneHost) {
    this.node = node;
    this.name = name;
    this.host = host;
  }

  get size(): number {
    return this.#queue.size;
  }

  get links(): readonly Link[] {
    for (const link of this.#links) if (link.isClosed) this.#links.delete(link);
    return [...this.#links];
  }

  get isWorking(): boolean {
    return this.#findLink() !== undefined;
  }

  /** Operators take a lock whose connection has closed for abandoned, and its release needs one. */
  get keepsIdleLinks(): boolean {
    return this.name !== 'blocking' && this.host.holdsLocks();
  }

  add(request: PendingRequest): void {
    request.lane?.remove(request);
    const link = this.#queue.size === 0 ? this.#findLink() : undefined;
    if (link?.isFull === false) return this.#send(link, request);
    request.lane = this;
    this.#queue.add(request);
    if (this.#queue.size === 1 || this.name === 'blocking') this.pump();
  }

  remove(request: PendingRequest): void {
    request.lane = undefined;
    this.#queue.delete(request);
  }

  /** Sends as many requests as possible. */
  pump(): void {
    for (const request of this.#queue) {
      const link = this.#findLink();
      if (link === undefined) return this.connect();
      if (link.isFull) return;
      this.remove(request);
      this.#send(link, request);
    }
  }

  /** Opens a connection, unless the lane has to back off, or an earlier one may still open. */
  connect(): void {
    const nowMs = runtime.nowMs();
    if (nowMs < this.#connectAtMs) return;
    const { links } = this;
    const opening = links.filter(({ isOpening }) => isOpening);
    if (this.name === 'blocking') {
      const wanted = this.failure === undefined ? this.#queue.size : 1;
      for (let count = opening.length; count < wanted; count += 1) this.#open();
      return;
    }
    if (opening.some(({ connection }) => !connection.isStuck)) return;
    // On a slow node, each new connection falls silent too, and would only add copies.
    const ageMs = nowMs - (links.at(-1)?.openedMs ?? Number.NEGATIVE_INFINITY);
    if (ageMs < patienceMsMax * (2 ** links.length - 2)) return;
    if (links.length >= linkCountMax) return links.find(({ isNeeded }) => !isNeeded)?.close();
    this.#open();
  }

  /** Returns whether it needs further ticks. */
  tick(elapsedMs: number): boolean {
    const { links } = this;
    for (const link of links) link.tick(elapsedMs);
    if (this.#queue.size > 0 && !this.isWorking) {
      if (links.some(isOverdue)) this.host.avoid(this.node);
      if (this.node.avoidUntilMs > runtime.nowMs()) this.#rerouteQueue();
    }
    this.pump();
    return this.#queue.size > 0 || links.some(({ isIdle }) => !isIdle);
  }

  keepAlive(isWanted: boolean): void {
    for (const link of this.#links) link.connection.keepAlive(isWanted && !link.isClosed);
  }

  /** Closes the connections that haven't opened yet, unless a caller waits for them. */
  cancelOpening(): void {
    if ([...this.#queue].some(({ options }) => !options.isBackground)) return;
    for (const link of this.links) if (link.isOpening) link.close();
  }

  noteOpen(): void {
    this.failure = undefined;
    this.node.avoidUntilMs = 0;
    this.pump();
  }

  noteSuccess(): void {
    this.#failureCount = 0;
    this.node.avoidUntilMs = 0;
    this.node.standing = 'working';
  }

  noteError(request: PendingRequest, failure: unknown, link: Link): void {
    if (isTemporary(failure)) this.host.avoid(this.node);
    this.host.retry(request, failure, link, true);
  }

  noteSilence(requests: readonly PendingRequest[]): void {
    this.host.avoid(this.node);
    const queued = this.#takeQueue();
    for (const request of [...requests, ...queued]) this.host.reroute(request);
  }

  noteEnd({ failure, isNodesFault, wasOpening, requests }: LinkEnd): void {
    if (isNodesFault) {
      this.host.avoid(this.node);
      // A connection that has worked is replaced at once.
      const pauseMs = this.#failureCount === 0 ? 0 : this.#pauseMs();
      this.#connectAtMs = runtime.nowMs() + pauseMs;
      this.#failureCount += 1;
      if (wasOpening) this.failure = failure;
    }
    if (!wasOpening) {
      // The requests that were sent stay ahead of the queued ones.
      const queued = this.#takeQueue();
      for (const request of requests) this.host.retry(request, failure, this.node, true);
      for (const request of queued) this.host.reroute(request);
    } else if (isNodesFault && !this.isWorking) {
      for (const request of [...this.#queue]) this.host.retry(request, failure, this.node, false);
    }
  }

  #findLink(): Link | undefined {
    if (this.name === 'blocking') return this.links.find((link) => link.isWorking && link.isIdle);
    if (this.#current?.isWorking !== true) {
      this.#current = undefined;
      for (const link of this.#links) if (link.isWorking) this.#current ??= link;
    }
    return this.#current;
  }

  /** A silent connection may have recovered while the request was queued. */
  #send(link: Link, request: PendingRequest): void {
    const isServed =
      request.triedNodes === undefined
        ? request.isServed
        : request.copies.some((copy) => copy.link.isReplying && copy.link.lane.node === this.node);
    if (!isServed) request.sendOn(link);
  }

  #open(): void {
    this.#links.add(new Link(this, this.host.connect(this)));
  }

  #pauseMs(): number {
    const factorMax = this.name === 'extensions' ? 1 : 3;
    return Math.min(backoffMs(this.#failureCount, factorMax), this.host.pauseMsMax);
  }

  /** If one request finds no better node, nor would the thousands after it. */
  #rerouteQueue(): void {
    for (const request of this.#queue) {
      this.host.reroute(request);
      if (request.lane === this && request.options.pinnedNode === undefined) return;
    }
  }

  #takeQueue(): readonly PendingRequest[] {
    const requests = [...this.#queue];
    for (const request of requests) this.remove(request);
    return requests;
  }
}

function isOverdue({ isSilent, isOpening, openedMs, connection }: Link): boolean {
  const limitMs = connection.isLookingUp ? lookupPatienceMs : patienceMsMax;
  return isSilent || (isOpening && runtime.nowMs() - openedMs > limitMs);
}
