import type { Reply } from '../../../src/resp/reply.ts';
import { check } from '../checkers/violation.ts';
import type { SimNode } from '../world/sim-node.ts';
import type { World } from '../world/world.ts';

const ttlMs = 2_000;
/** Longer than an election takes. */
const replyMsMax = 2_000;

/**
 * The clients of one node during `SickParts`. In each partition, one holds a short lease and
 * extends it three times per time to live, and another acquires new locks.
 */
export class SteadyClient {
  readonly #world: World;
  readonly #node: SimNode;
  #isExcused = false;
  /** Requests and leases from before this time aren't checked. */
  #excusedUntilMs = 0;
  #isStopped = false;
  #count = 0;

  constructor(world: World, node: SimNode) {
    this.#world = world;
    this.#node = node;
  }

  /** While this is set, the node's clients may get errors and lose their locks. */
  set isExcused(isExcused: boolean) {
    if (this.#isExcused) this.#excusedUntilMs = this.#world.scheduler.nowMs;
    this.#isExcused = isExcused;
  }

  start(): void {
    for (const key of this.#world.probeKeys()) {
      this.#acquire(`{${key}}held.${this.#node.nodeId}`);
      this.#takeNewLocks(`{${key}}new`);
    }
  }

  stop(): void {
    this.#isStopped = true;
  }

  #acquire(key: string): void {
    const owner = this.#newName();
    this.#send(['SET', key, owner, 'NX', 'PX', `${ttlMs}`], (reply, sentMs) => {
      if (reply?.kind === 'simple') this.#hold({ key, owner }, sentMs);
      else this.#at(sentMs + ttlMs, () => this.#acquire(key));
    });
  }

  #hold(lock: { readonly key: string; readonly owner: string }, extendedMs: number): void {
    const { key, owner } = lock;
    this.#at(extendedMs + ttlMs / 3, () => {
      this.#send(['KEXTEND', key, owner, `${ttlMs}`], (reply, sentMs) => {
        const isExtended = reply?.kind === 'integer' && reply.value !== 0;
        if (!this.#wasExcusedSince(extendedMs)) {
          check(isExtended, 'one sick part costs no lock', () => {
            return `the extension of ${key} at ${sentMs} ms got ${JSON.stringify(reply)}`;
          });
        }
        if (isExtended) this.#hold(lock, sentMs);
        else this.#acquire(key);
      });
    });
  }

  #takeNewLocks(prefix: string): void {
    const name = this.#newName();
    this.#send(['SET', `${prefix}.${name}`, name, 'NX', 'PX', '100'], (reply, sentMs) => {
      const tookMs = this.#world.scheduler.nowMs - sentMs;
      const isGranted = reply?.kind === 'simple' && tookMs <= replyMsMax;
      if (!this.#wasExcusedSince(sentMs)) {
        check(isGranted, 'one sick part stops no grants', () => {
          return `${name} got ${JSON.stringify(reply)} after ${tookMs} ms`;
        });
      }
      this.#at(sentMs + 1_000, () => this.#takeNewLocks(prefix));
    });
  }

  /** The reply is undefined if the node is down, or hasn't answered for a long time. */
  #send(args: readonly string[], done: (reply: Reply | undefined, sentMs: number) => void): void {
    if (this.#isStopped) return;
    const { scheduler } = this.#world;
    const sentMs = scheduler.nowMs;
    const timer = scheduler.after(3 * replyMsMax * 1_000, () => done(undefined, sentMs));
    const { process } = this.#node;
    if (process?.partitions === undefined) return;
    process.ask(
      args,
      (reply) => {
        if (scheduler.nowMs - sentMs >= 3 * replyMsMax) return;
        timer.cancel();
        done(reply, sentMs);
      },
      this.#world.findings.watch(undefined),
    );
  }

  #wasExcusedSince(sinceMs: number): boolean {
    return this.#isExcused || this.#excusedUntilMs >= sinceMs;
  }

  #at(ms: number, act: () => void): void {
    const { scheduler } = this.#world;
    scheduler.after(Math.max(0, Math.round((ms - scheduler.nowMs) * 1_000)), act);
  }

  #newName(): string {
    this.#count += 1;
    return `steady.${this.#node.nodeId}.${this.#count}`;
  }
}
