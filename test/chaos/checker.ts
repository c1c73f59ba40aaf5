import { partitionOfSlot, slotOf } from '../../src/keyspace/slot.ts';
import { describeEvent, type HistoryEvent } from '../checker/history.ts';
import { HistoryChecker } from '../checker/history-checker.ts';
import { TokenGapChecker } from './density.ts';
import { checkLateness, type LateBetween } from './lateness.ts';

/** Returns the number of the partition that owns a key. The first partition is 1. */
export function partitionOfKey(key: string, partitionCount: number): number {
  return partitionOfSlot(slotOf(key), partitionCount);
}

/**
 * Checks what all clients observed. Each partition is checked separately, because it has its own
 * tokens. The lease model finds double grants, lost grants, unjustified refusals and leases that
 * expire early. Separate checks find tokens that are out of order or missing, and leases that
 * expire too late.
 */
export class Checker {
  readonly #partitionCount: number;
  readonly #checkers = new Map<number, HistoryChecker>();
  readonly #densities = new Map<number, TokenGapChecker>();
  readonly #violations: string[] = [];
  /** For each violation, the next events on the same key. They often show the cause. */
  readonly #aftermaths = new Map<string, string>();
  #eventCount = 0;
  #unknownCount = 0;
  #grantCount = 0;

  constructor(partitionCount: number) {
    this.#partitionCount = partitionCount;
  }

  get violations(): readonly string[] {
    const ofCheckers = [...this.#checkers].flatMap(([partition, checker]) =>
      checker.violations.map(
        (violation) =>
          `partition ${partition}: ${violation}${this.#aftermaths.get(violation) ?? ''}`,
      ),
    );
    return [...this.#violations, ...ofCheckers];
  }

  get tokenCount(): number {
    return [...this.#checkers.values()].reduce((sum, { tokenCount }) => sum + tokenCount, 0);
  }

  get eventCount(): number {
    return this.#eventCount;
  }

  get unknownCount(): number {
    return this.#unknownCount;
  }

  get grantCount(): number {
    return this.#grantCount;
  }

  /**
   * Adds the complete history of one round's keys. No other round may use these keys.
   *
   * @param lateBetween returns how late the leases may expire
   */
  addRound(events: readonly HistoryEvent[], lateBetween: LateBetween): void {
    const { violations, events: onTime } = checkLateness(untilTheEnd(events), lateBetween);
    this.#violations.push(...violations);
    for (const event of events) this.#count(event);
    const byPartition = new Map<number, HistoryEvent[]>();
    for (const event of onTime) {
      const partition = this.#partitionOf(event);
      const group = byPartition.get(partition);
      if (group === undefined) byPartition.set(partition, [event]);
      else group.push(event);
    }
    for (const [partition, ofPartition] of byPartition) {
      const density = this.#densities.get(partition) ?? new TokenGapChecker();
      this.#densities.set(partition, density);
      density.addRound(ofPartition);
      const checker = this.#checkers.get(partition) ?? new HistoryChecker();
      this.#checkers.set(partition, checker);
      const before = checker.violations.length;
      try {
        checker.addSegment(ofPartition);
        for (const violation of checker.violations.slice(before)) {
          this.#aftermaths.set(violation, aftermathOf(violation, ofPartition));
        }
      } catch (failure) {
        if (!(failure instanceof RangeError)) throw failure;
        this.#violations.push(`partition ${partition} was not checked: ${failure.message}`);
      }
    }
  }

  /** Adds the last grant of each partition. Must be called after all rounds were added. */
  addLastGrants(events: readonly HistoryEvent[], { hasClockTokens = false } = {}): void {
    for (const event of events) {
      const partition = this.#partitionOf(event);
      const { outcome } = event;
      this.addRound([event], () => 0);
      if (outcome.kind !== 'yes' || outcome.token === undefined) {
        this.#violations.push(`partition ${partition} refused its last grant`);
        continue;
      }
      // Tokens that follow the clock skip numbers.
      if (hasClockTokens) continue;
      const wrong = this.#densities.get(partition)?.check(outcome.token);
      if (wrong !== undefined) this.#violations.push(`partition ${partition}: ${wrong}`);
    }
  }

  #partitionOf({ operation }: HistoryEvent): number {
    return partitionOfKey(operation.key, this.#partitionCount);
  }

  #count({ operation, outcome }: HistoryEvent): void {
    this.#eventCount += 1;
    if (outcome.kind === 'unknown') this.#unknownCount += 1;
    const acquires = operation.kind === 'set' || operation.kind === 'lock';
    if (acquires && outcome.kind === 'yes') this.#grantCount += 1;
  }
}

/**
 * A request without a reply may wait in the socket of a stopped process. So it can take effect
 * until the end of its round, even after its client has given up.
 */
function untilTheEnd(events: readonly HistoryEvent[]): readonly HistoryEvent[] {
  const endMs = events.reduce((latest, { answeredAtMs }) => Math.max(latest, answeredAtMs), 0);
  return events.map((event) =>
    event.outcome.kind === 'unknown' ? { ...event, answeredAtMs: endMs } : event,
  );
}

const aftermathCount = 16;

/**
 * Describes the events that followed the violation on the same key, in the order of their replies.
 */
function aftermathOf(violation: string, events: readonly HistoryEvent[]): string {
  const [headline = ''] = violation.split('\n');
  const culprit = events.find((event) => headline.endsWith(describeEvent(event)));
  if (culprit === undefined) return '';
  const later = events
    .filter(({ operation }) => operation.key === culprit.operation.key)
    .filter(({ answeredAtMs }) => answeredAtMs >= culprit.answeredAtMs)
    .sort((a, b) => a.answeredAtMs - b.answeredAtMs)
    .slice(1, 1 + aftermathCount);
  return `\n  then\n    ${later.map(describeEvent).join('\n    ')}`;
}
