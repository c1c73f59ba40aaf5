import type { Loss, Waiter } from '../../src/partition/waiter.ts';

/** Records what a partition does with a withheld reply. */
export class TestWaiter implements Waiter {
  readonly isEarly: boolean;
  fate: 'released' | Loss | undefined;

  constructor(isEarly = false) {
    this.isEarly = isEarly;
  }

  get ready(): boolean {
    return this.fate !== undefined;
  }

  release(): void {
    this.fate = 'released';
  }

  lose(loss: Loss): void {
    this.fate = loss;
  }
}
