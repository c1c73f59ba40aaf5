import type { Logger } from 'pino';
import type { ByteString } from '../base/byte-string.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import { decodeText, escapeInvisible } from '../base/lossless-text.ts';
import {
  type DoctorEvent,
  type Finding,
  isSerious,
  patternOf,
} from '../policies/doctor/finding.ts';
import { shortened } from './logging.ts';

type Subject = Pick<Finding, 'db' | 'key' | 'client'>;

const hourMs = 3_600_000;

const blockedMessage =
  "the guard withheld a change to a lock, which may have been another client's";

/** Writes a warning for the doctor's findings, and for the changes that the guard blocks. */
export class DoctorLog {
  readonly #log: Logger;
  readonly #monotonicMs: () => number;
  /** One for each kind and seriousness, so that a flood of one can't suppress another. */
  readonly #limiters = new Map<string, LineLimiter>();
  readonly #redlockLimiter: LineLimiter;

  constructor(log: Logger, monotonicMs: () => number) {
    this.#log = log;
    this.#monotonicMs = monotonicMs;
    this.#redlockLimiter = new LineLimiter(monotonicMs, hourMs);
  }

  write({ finding, blocked }: DoctorEvent): void {
    if (!this.#log.isLevelEnabled('warn')) return;
    if (finding !== undefined) this.#writeFinding(finding);
    // The sentence of a finding already says what the guard has done.
    if (blocked === undefined || finding?.isGuarded) return;
    const suppressed = this.#admit('guard', blocked);
    if (suppressed !== undefined) this.#warn(blockedMessage, blocked, { suppressed });
  }

  #writeFinding(finding: Finding): void {
    const { kind, message, remedy = '' } = finding;
    // Each problem of Redlock has its own remedy. One warning per hour is enough, whichever locks
    // and clients are affected.
    const isRedlock = kind === 'redlock-without-quorum';
    const suppressed = isRedlock
      ? this.#redlockLimiter.admit('', remedy)
      : this.#admit(`${kind} ${isSerious(finding)} ${finding.isGuarded}`, finding);
    if (suppressed === undefined) return;
    this.#warn(isRedlock ? `${message} ${remedy}` : message, finding, { kind, suppressed });
  }

  /** Returns what `LineLimiter.admit` returns for the client and the key's pattern. */
  #admit(category: string, { key, client }: Subject): number | undefined {
    const limiter = this.#limiters.get(category) ?? new LineLimiter(this.#monotonicMs);
    this.#limiters.set(category, limiter);
    return limiter.admit(`${client.user}@${client.host} ${client.name}`, patternOf(key));
  }

  #warn(
    sentence: ByteString,
    { db, key, client }: Subject,
    { kind, suppressed }: { readonly kind?: string; readonly suppressed: number },
  ): void {
    const fields = {
      kind,
      client: client.host,
      user: decodeText(client.user),
      ...(client.name !== '' && { name: decodeText(client.name) }),
      db,
      key: shortened(key),
      ...(suppressed > 0 && { suppressed }),
    };
    // The sentence contains names, whose line breaks the logger would keep.
    this.#log.warn(fields, `${escapeInvisible(decodeText(sentence))} (docs/use/doctor.md)`);
  }
}
