import { ZERO } from '../resp/reply.ts';
import { leaderLost, loseAll, type Waiter } from './waiter.ts';

/** Outcomes that started waiting at the same time. */
interface Waiting {
  readonly sinceMs: number;
  readonly outcomes: readonly Waiter[];
}

/** The outcomes of a turn that has ended, and the entry and read round that they wait for. */
interface Held extends Waiting {
  readonly index: number;
  readonly readId: number | undefined;
  /** Whether some of the outcomes may be released early. */
  readonly isEarly: boolean;
}

/**
 * The waiting outcomes of one partition: those of the current turn, and those of earlier turns that
 * wait for a commit or a read round. They are released or lost in the order of their commands.
 */
export class WithheldOutcomes {
  #turn: Waiter[] = [];
  /**
   * Earlier outcomes of the current turn, which stays open until the disk can write its effects.
   */
  #open: Waiting[] = [];
  #held: Held[] = [];
  /** The turns of a term that has ended, until the log shows which of its entries survived. */
  #inDoubt: Held[] = [];
  #isTurnEarly = false;
  #hasEarlyToken = false;
  /** The latest confirmed read round. Ids increase, and rounds are confirmed in order. */
  #confirmedReadId = 0;

  get count(): number {
    const waiting: readonly Waiting[] = [...this.#inDoubt, ...this.#held, ...this.#open];
    return waiting.reduce((count, { outcomes }) => count + outcomes.length, this.#turn.length);
  }

  get isInDoubt(): boolean {
    return this.#inDoubt.length > 0;
  }

  get turnIsEmpty(): boolean {
    return this.#turn.length === 0 && this.#open.length === 0;
  }

  /** Whether an outcome of the current turn may be released early. */
  get isTurnEarly(): boolean {
    return this.#isTurnEarly;
  }

  /** Whether such an outcome may contain a token. */
  get hasEarlyToken(): boolean {
    return this.#hasEarlyToken;
  }

  add(outcome: Waiter): void {
    this.#turn.push(outcome);
    if (outcome.isEarly !== true) return;
    this.#isTurnEarly = true;
    this.#hasEarlyToken ||= outcome.reply !== ZERO;
  }

  /** Keeps the turn open because the disk is busy. From now on, its outcomes count as waiting. */
  keepOpen(sinceMs: number): void {
    if (this.#turn.length === 0) return;
    this.#open.push({ sinceMs, outcomes: this.#turn });
    this.#turn = [];
  }

  /** Ends the turn. Its outcomes wait for the entry at `index`, and for the read round, if any. */
  seal({ sinceMs: nowMs, index, readId, isEarly }: Omit<Held, 'outcomes'>): void {
    if (this.turnIsEmpty) return;
    this.keepOpen(nowMs);
    for (const { sinceMs, outcomes } of this.#open) {
      this.#held.push({ sinceMs, outcomes, index, readId, isEarly });
    }
    this.#open = [];
    this.#isTurnEarly = false;
    this.#hasEarlyToken = false;
  }

  /** Adds an outcome that waits only for the entry at `index`. */
  addAt(index: number, outcome: Waiter, sinceMs: number): void {
    this.#held.push({ index, readId: undefined, sinceMs, isEarly: false, outcomes: [outcome] });
  }

  /** Removes and returns the outcomes of the current turn. */
  takeTurn(): readonly Waiter[] {
    const outcomes = [...this.#open.flatMap((waiting) => waiting.outcomes), ...this.#turn];
    this.#open = [];
    this.#turn = [];
    this.#isTurnEarly = false;
    this.#hasEarlyToken = false;
    return outcomes;
  }

  confirmRead(id: number): void {
    if (id > this.#confirmedReadId) this.#confirmedReadId = id;
  }

  /** Releases the outcomes whose entry is applied and whose read round is confirmed. */
  release(appliedIndex: number): void {
    while (this.#held.length > 0) {
      const held = this.#held[0];
      if (held === undefined || held.index > appliedIndex) return;
      if (!this.#isConfirmed(held)) return;
      this.#held.shift();
      for (const outcome of held.outcomes) outcome.release();
    }
  }

  /**
   * Releases the early outcomes whose entry a majority has written and whose read round is
   * confirmed. The others keep waiting.
   */
  releaseEarly(writtenIndex: number): void {
    if (writtenIndex === 0) return;
    for (const [at, held] of this.#held.entries()) {
      if (held.index > writtenIndex) return;
      if (!held.isEarly || !this.#isConfirmed(held)) continue;
      const outcomes = held.outcomes.filter((outcome) => outcome.isEarly !== true);
      this.#held[at] = { ...held, isEarly: false, outcomes };
      for (const outcome of held.outcomes) if (outcome.isEarly === true) outcome.release();
    }
  }

  /**
   * Called when the term ends. The next leader may or may not commit the entries that the outcomes
   * wait for, so they stay in doubt until `decide`. The turns after the last entry or confirmed
   * read wrote nothing, and can run again at once.
   */
  doubt(): void {
    const count = this.#held.findLastIndex((held) => this.#isConfirmed(held)) + 1;
    this.#inDoubt.push(...this.#held.splice(0, count));
    for (const { outcomes } of this.#held.splice(0)) loseAll(outcomes, 'dropped', leaderLost);
  }

  /**
   * Ends the doubt, before an entry of a later term is applied.
   *
   * @param lastIndex the last entry of the ended term that has survived
   */
  decide(lastIndex: number): void {
    for (const held of this.#inDoubt) {
      // Like a read round, the commit of a later entry proves that this replica was the leader.
      const neededIndex = this.#isConfirmed(held) ? held.index : held.index + 1;
      if (neededIndex > lastIndex) loseAll(held.outcomes, 'dropped', leaderLost);
      else for (const outcome of held.outcomes) outcome.release();
    }
    // Only now, because a released outcome can cause new requests, which must not be sent before
    // the dropped ones are queued again.
    this.#inDoubt = [];
  }

  /** Marks the outcomes that are in doubt as lost, because the log will never decide them. */
  loseDoubted(loss: 'unknown' | 'failed', reason: string): void {
    for (const { outcomes } of this.#inDoubt) loseAll(outcomes, loss, reason);
    this.#inDoubt = [];
  }

  /** Marks all outcomes as lost, because this node has stopped serving. */
  fail(reason: string): void {
    const turn = this.takeTurn();
    this.loseDoubted('failed', reason);
    for (const { outcomes } of this.#held.splice(0)) loseAll(outcomes, 'failed', reason);
    loseAll(turn, 'failed', reason);
  }

  /** Marks the outcomes that have been waiting since before `beforeMs` as lost. */
  loseOld(beforeMs: number, reason: string): void {
    for (const waiting of [this.#inDoubt, this.#held, this.#open]) {
      while (waiting[0] !== undefined && waiting[0].sinceMs < beforeMs) {
        loseAll(waiting.shift()?.outcomes ?? [], 'overdue', reason);
      }
    }
  }

  /** Whether the outcomes need no read round, or theirs is confirmed. */
  #isConfirmed({ readId }: Held): boolean {
    return readId === undefined || readId <= this.#confirmedReadId;
  }
}
