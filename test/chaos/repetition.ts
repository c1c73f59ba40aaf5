import type { HistoryEvent } from '../checker/history.ts';

/*
 * If a router gets no reply to an acquisition, it sends it again (design/forwarding.md). The leader
 * recognises the lease from the first attempt by its request ID, unless that lease has expired or
 * was deleted in the meantime. In this case, the client learns only about the second grant, and
 * other clients may have seen a lease that no client knows about, as if its holder had crashed. No
 * guarantee is violated, because the reply is true when it arrives, but the lease model must take
 * it into account.
 */

/**
 * A router waits at least this long for a leader before it repeats a request. Acquisitions with
 * faster replies can't have run twice.
 */
const repeatedAfterMs = 250;

/**
 * Returns whether the operation is an acquisition that may also have taken effect in an earlier,
 * unanswered attempt.
 */
export function mayHaveRunTwice({
  operation,
  outcome,
  sentAtMs,
  answeredAtMs,
}: HistoryEvent): boolean {
  if (operation.kind !== 'set' && operation.kind !== 'lock') return false;
  return outcome.kind !== 'unknown' && answeredAtMs - sentAtMs > repeatedAfterMs;
}

/**
 * Adds an acquisition with an unknown outcome for each possible earlier attempt. It precedes a
 * grant, but replaces a refusal.
 */
export function withEarlierRuns(events: readonly HistoryEvent[]): readonly HistoryEvent[] {
  return events.flatMap((event) => {
    if (!mayHaveRunTwice(event)) return [event];
    const earlier: HistoryEvent = { ...event, outcome: { kind: 'unknown' } };
    return event.outcome.kind === 'no' ? [earlier] : [earlier, event];
  });
}
