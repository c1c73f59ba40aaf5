import { askOnce } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import type { Grant } from './checker.ts';
import type { Machine, World } from './machines.ts';

/** The first is longer than any run. A recovery period soon grants the others again. */
const ttlsMs = [600_000, 6_000, 200];
const replyMsMax = 1_000;
const pauseMs = 100;

/** One client for each machine, which takes new locks and tries to take those of the others. */
export class Clients {
  readonly grants: Grant[] = [];
  readonly #world: World;
  readonly #loops: readonly Promise<void>[];
  #requestCount = 0;
  #isStopped = false;

  constructor(world: World) {
    this.#world = world;
    this.#loops = world.machines.map((machine) => this.#run(machine));
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#loops);
  }

  async #run(machine: Machine): Promise<void> {
    for (let round = 0; !this.#isStopped; round += 1) {
      await elapse(pauseMs);
      if (machine.process === undefined) continue;
      // A recent grant is the most likely to be lost. The stride also visits the old ones.
      const { grants } = this;
      const { nowMs } = this.#world;
      const live = grants.filter(({ sentMs, ttlMs }) => sentMs + ttlMs > nowMs + replyMsMax);
      const held = [live.at(-1), live[(round * 7_919) % live.length]].flatMap((it) => it ?? []);
      const ttlMs = ttlsMs[round % ttlsMs.length] ?? 0;
      const locks = [{ key: `lock-${machine.name}-${round}`, ttlMs }, ...held];
      await Promise.all(locks.map((lock) => this.#acquire(machine, lock)));
    }
  }

  async #acquire(machine: Machine, { key, ttlMs }: Pick<Grant, 'key' | 'ttlMs'>): Promise<void> {
    this.#requestCount += 1;
    const sentMs = this.#world.nowMs;
    const request = ['KLOCK', key, `owner-${this.#requestCount}`, `${ttlMs}`];
    const token = await askOnce(machine, request, replyMsMax);
    if (typeof token !== 'number') return;
    this.grants.push({ key, ttlMs, token, node: machine.name, sentMs, doneMs: this.#world.nowMs });
  }
}
