import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { documentedFloorAt, shortTokenMax } from '../../harness/token-floor.ts';
import { check } from './violation.ts';

/** Identifies a leader. */
export interface Office {
  readonly partition: number;
  readonly term: number;
}

/** The state of a leader after an event. */
interface Observation {
  /** May be uncommitted. */
  readonly lastToken: number;
  readonly wallMs: number;
  /** Whether the leader runs commands. */
  readonly ready: boolean;
}

/** The tokens that a leader has used or skipped in one event, which takes no time. */
interface Burst {
  readonly afterToken: number;
  readonly lastToken: number;
  /** The token of the leader's clock during the event; 0 if the clock was absurd. */
  readonly floor: number;
  /** The highest lost token that the leader knew of before the event. */
  readonly lostToken: number;
}

interface Leader {
  readonly bursts: Burst[];
  lastToken: number;
  lostToken: number;
}

/**
 * Checks the tokens of a run with clock-based tokens against the wall clocks of their leaders.
 * `LeaseBook` checks that they increase, and asks this checker about each gap.
 */
export class TokenChecker {
  /** The committed tokens whose leader had a plausible clock, and an absurd one. */
  flooredCount = 0;
  unflooredCount = 0;
  readonly #leaders = new Map<string, Leader>();
  readonly #lostTokens = new Set<string>();

  /** Called for each leader after each event. */
  observe(office: Office, { lastToken, wallMs, ready }: Observation): void {
    // A leader that has dropped a turn falls back to its last committed token. That token rises
    // again as earlier grants commit, but those grants followed an earlier time.
    if (!ready) return;
    const leader = this.#getLeader(office);
    const { lastToken: afterToken, lostToken } = leader;
    leader.lastToken = lastToken;
    if (lastToken <= afterToken) return;
    check(lastToken <= shortTokenMax, 'a token has at most 15 digits', () => `${lastToken}`);
    leader.bursts.push({ afterToken, lastToken, floor: documentedFloorAt(wallMs), lostToken });
  }

  /** Records a call of `Partition.raiseLostToken`. */
  lost(office: Office, token: number): void {
    const leader = this.#getLeader(office);
    leader.lostToken = Math.max(leader.lostToken, token);
    this.#lostTokens.add(`${office.partition}:${token}`);
  }

  /** Returns whether the leader had a reason to skip all tokens up to this one. */
  explainsGap(office: Office, token: number): boolean {
    if (this.#lostTokens.has(`${office.partition}:${token}`)) return true;
    // A leader that has died or stepped down in the event of a grant can't be observed.
    const floor = this.#findBurst(office, token)?.floor ?? token;
    return office.partition > 0 && token === floor;
  }

  committed(office: Office, effects: readonly AppliedEffect[]): void {
    // The keys of partition 0 are internal.
    if (office.partition === 0) return;
    for (const effect of effects) {
      if (effect.kind !== 'put' || !effect.minted) continue;
      const { key, token } = effect.lease;
      const burst = this.#findBurst(office, token);
      if (burst === undefined) continue;
      const describe = (): string => `${key} gets ${token}: ${JSON.stringify(burst)}`;
      const { floor, lostToken } = burst;
      if (floor > 0) check(token > floor, "a new token is above its leader's clock", describe);
      if (lostToken > 0) check(token > lostToken, 'a leader skips lost tokens at once', describe);
      if (floor === 0) this.unflooredCount += 1;
      else this.flooredCount += 1;
    }
  }

  /** Searches backwards, because a leader uses the tokens of a dropped turn again. */
  #findBurst(office: Office, token: number): Burst | undefined {
    const { bursts } = this.#getLeader(office);
    return bursts.findLast(({ afterToken, lastToken }) => afterToken < token && token <= lastToken);
  }

  #getLeader({ partition, term }: Office): Leader {
    const name = `${partition}:${term}`;
    const leader = this.#leaders.get(name) ?? { bursts: [], lastToken: 0, lostToken: 0 };
    this.#leaders.set(name, leader);
    return leader;
  }
}
