import { limits } from '../base/limits.ts';
import type { Worker, WorkQueue } from './work-queue.ts';

/**
 * The workers whose next request is slow. Client addresses take turns, so that a client with many
 * connections doesn't delay the others.
 */
export class SlowWork {
  readonly #queue: WorkQueue;
  readonly #byHost = new Map<string, Worker[]>();
  #count = 0;

  constructor(queue: WorkQueue) {
    this.#queue = queue;
  }

  /** Queues a worker, unless it is already queued. Returns false if too many are waiting. */
  add(worker: Worker, host: string): boolean {
    if (worker.isQueued) return true;
    if (this.#count >= limits.slowRequestCountMax) return false;
    this.#count += 1;
    worker.isQueued = true;
    const others = this.#byHost.get(host);
    if (others !== undefined) {
      others.push(worker);
      return true;
    }
    const workers = [worker];
    const turns: Worker = {
      isQueued: false,
      work: () => {
        this.#runFirst(workers);
        if (workers.length > 0) this.#queue.add(turns);
        else this.#byHost.delete(host);
      },
    };
    this.#byHost.set(host, workers);
    this.#queue.add(turns);
    return true;
  }

  #runFirst(workers: Worker[]): void {
    const worker = workers.shift();
    if (worker === undefined) return;
    this.#count -= 1;
    worker.isQueued = false;
    worker.work();
  }
}
