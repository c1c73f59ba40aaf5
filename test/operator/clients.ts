import { askOnce } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import type { Grant } from './checker.ts';
import type { Machine, World } from './machines.ts';

/** Longer than any run. */
const ttlMs = 600_000;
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
      const held = [grants.at(-1), grants[(round * 7_919) % grants.length]];
      const keys = [`lock-${machine.name}-${round}`, ...held.flatMap((it) => it?.key ?? [])];
      await Promise.all(keys.map((key) => this.#acquire(machine, key)));
    }
  }

  async #acquire(machine: Machine, key: string): Promise<void> {
    this.#requestCount += 1;
    const sentMs = this.#world.nowMs;
    const request = ['KLOCK', key, `owner-${this.#requestCount}`, `${ttlMs}`];
    const token = await askOnce(machine, request, replyMsMax);
    if (typeof token !== 'number') return;
    this.grants.push({ key, token, node: machine.name, sentMs, doneMs: this.#world.nowMs });
  }
}
