import { describeEvent, type HistoryEvent } from '../checker/history.ts';

/*
 * Checks how late leases expire. A lease never expires early. But log time stops while there is no
 * leader and for a grace period after each election (design/time.md), so a lease may expire late by
 * up to the duration of a fault. The lease model (checker/lease-model.ts) doesn't know about
 * faults, so this check handles reads first. If a read finds a lease, the expiry that it reports
 * must match an operation in the history, late by no more than the allowed time. The check then
 * passes the read on to the model as if the lease were on time.
 */

/** Returns how late a lease may expire if it was set at `fromMs` and still exists at `toMs`. */
export type LateBetween = (fromMs: number, toMs: number) => number;

/** Replies contain whole milliseconds. */
const roundingMs = 2;

/** The server extends every lease by `lease-guard`, by default 1 % or less (design/time.md). */
const guardShare = 0.01;

export interface CheckedReads {
  readonly violations: readonly string[];
  /** The same history, adjusted as if every lease expired on time. */
  readonly events: readonly HistoryEvent[];
}

/** @param events the history of any number of keys */
export function checkLateness(
  events: readonly HistoryEvent[],
  lateBetween: LateBetween,
): CheckedReads {
  const settings = settingsByKey(events);
  const violations: string[] = [];
  const checked = events.map((event): HistoryEvent => {
    const { outcome, operation } = event;
    if (outcome.kind !== 'held') return event;
    const setting = findSetting(event, settings.get(operation.key) ?? [], lateBetween);
    if (setting === undefined) {
      violations.push(`a lease with an expiry that no client requested: ${describeEvent(event)}`);
      return event;
    }
    const latestMs = setting.answeredAtMs + setting.ttlMs - event.sentAtMs;
    const ttlMs = Math.min(outcome.ttlMs, Math.ceil(latestMs));
    return { ...event, outcome: { ...outcome, ttlMs } };
  });
  return { violations, events: checked };
}

/** An operation that may have set the expiry of a lease. */
interface Setting {
  /** Undefined means any owner. */
  readonly owner: string | undefined;
  readonly sentAtMs: number;
  readonly answeredAtMs: number;
  readonly ttlMs: number;
}

function settingsByKey(events: readonly HistoryEvent[]): ReadonlyMap<string, readonly Setting[]> {
  const byKey = new Map<string, Setting[]>();
  for (const { operation, outcome, sentAtMs, answeredAtMs } of events) {
    if (!('ttlMs' in operation) || outcome.kind === 'no') continue;
    const { key, ttlMs } = operation;
    const owner = 'owner' in operation ? operation.owner : undefined;
    // An operation without a reply may have taken effect at any time after it was sent.
    const knownAtMs = outcome.kind === 'unknown' ? Number.POSITIVE_INFINITY : answeredAtMs;
    const setting = { owner, sentAtMs, answeredAtMs: knownAtMs, ttlMs };
    const settings = byKey.get(key);
    if (settings === undefined) byKey.set(key, [setting]);
    else settings.push(setting);
  }
  return byKey;
}

/**
 * Returns the operation that set the expiry reported by the read. If several match, returns the one
 * with the latest expiry.
 */
function findSetting(
  { outcome, sentAtMs, answeredAtMs }: HistoryEvent,
  settings: readonly Setting[],
  lateBetween: LateBetween,
): Setting | undefined {
  if (outcome.kind !== 'held') return undefined;
  const { owner, ttlMs } = outcome;
  const fitting = settings.filter((setting) => {
    if (setting.owner !== undefined && setting.owner !== owner) return false;
    if (setting.sentAtMs > answeredAtMs) return false;
    const shownLeastMs = sentAtMs + ttlMs - roundingMs;
    const shownMostMs = answeredAtMs + ttlMs + roundingMs;
    const lateMs = lateBetween(setting.sentAtMs, answeredAtMs) + setting.ttlMs * guardShare;
    const isLateEnough = shownLeastMs <= setting.answeredAtMs + setting.ttlMs + lateMs;
    return isLateEnough && shownMostMs >= setting.sentAtMs + setting.ttlMs;
  });
  const endOf = (setting: Setting): number => setting.sentAtMs + setting.ttlMs;
  return fitting.sort((a, b) => endOf(b) - endOf(a))[0];
}
