import type { Words } from '../../../src/client/command-keys.ts';
import { Connection } from '../../../src/client/connection/connection.ts';
import { Lease } from '../../../src/client/lease.ts';
import { monotonicMs } from '../../harness/elapse.ts';

/** A command that a client has sent. */
export interface Sent {
  readonly words: Words;
  readonly connection: { readonly isOpen: boolean };
  readonly sentMs: number;
  outcome: 'unanswered' | 'answered' | 'queued' | 'failed';
  /** The reply or the error, for the report of a failed test. */
  result?: unknown;
}

/** After this time without a reply, a client gives up on a connection. */
const silentMs = 1_000;

/** Records the commands and the rejected releases of all clients in this process, until `stop`. */
export class Traffic {
  /** The number of commands, including `KPOLL`. */
  count = 0;
  readonly #byOwner = new Map<string, Sent[]>();
  readonly #unanswered = new Set<Sent>();
  #failedCount = 0;
  readonly #rejected = new Set<string>();
  readonly #submit = Connection.prototype.submit;
  readonly #release = Lease.prototype.release;

  constructor() {
    const [submit, record] = [this.#submit, this.#record.bind(this)];
    Connection.prototype.submit = function (this: Connection, words, onReply, onFailure) {
      const reply = new Promise((resolve, reject) => submit.call(this, words, resolve, reject));
      record(words, this, reply);
      reply.then(onReply, onFailure);
    };
    const [release, rejected] = [this.#release, this.#rejected];
    Lease.prototype.release = function (this: Lease, ...args) {
      const { owner, names } = this.options;
      const result = release.apply(this, args);
      for (const name of names) {
        const lease = `${owner} ${name}`;
        result.then(
          () => rejected.delete(lease),
          () => rejected.add(lease),
        );
      }
      return result;
    };
  }

  stop(): void {
    Connection.prototype.submit = this.#submit;
    Lease.prototype.release = this.#release;
  }

  /** Looks at the last release, even if it follows an abort, so that no caller sees its result. */
  hasRejectedRelease({ owner, name }: { readonly owner: string; readonly name: string }): boolean {
    return this.#rejected.has(`${owner} ${name}`);
  }

  get owners(): readonly string[] {
    return [...this.#byOwner.keys()];
  }

  commandsOf(owner: string): readonly Sent[] {
    return this.#byOwner.get(owner) ?? [];
  }

  /** Returns a function that says whether a command has since failed, or waits for its reply. */
  watchForTrouble(): () => boolean {
    const [failedCount, sinceMs] = [this.#failedCount, monotonicMs()];
    const isOverdue = ({ sentMs }: Sent) => sentMs > sinceMs && monotonicMs() - sentMs > silentMs;
    return () => this.#failedCount > failedCount || [...this.#unanswered].some(isOverdue);
  }

  #record(words: Words, connection: Connection, reply: Promise<unknown>): void {
    this.count += 1;
    const owner = findOwner(words);
    if (owner === undefined) return;
    const sent: Sent = { words, connection, sentMs: monotonicMs(), outcome: 'unanswered' };
    const commands = this.#byOwner.get(owner) ?? [];
    commands.push(sent);
    this.#byOwner.set(owner, commands);
    this.#unanswered.add(sent);
    const end = (outcome: Sent['outcome'], result: unknown): void => {
      this.#unanswered.delete(sent);
      Object.assign(sent, { outcome, result });
      if (outcome === 'failed') this.#failedCount += 1;
    };
    reply.then(
      (result) => end(result === 'QUEUED' ? 'queued' : 'answered', result),
      (failure) => end('failed', failure),
    );
  }
}

/**
 * Returns whether a client has sent the release of a lease, but a fault has kept it from knowing
 * that the lease is gone. Either no node has confirmed the release, or an acquisition may have
 * arrived after it, because its own connection ended first.
 *
 * @param commands those of one owner for one lock, oldest first
 */
export function isReleaseInDoubt(commands: readonly Sent[]): boolean {
  const releases = commands.filter(isRelease);
  if (releases.length === 0) return false;
  return commands.some((acquisition, at) => {
    if (!isAcquisition(acquisition)) return false;
    const later = commands.slice(at).filter(isRelease);
    const confirmed = later.filter(({ outcome }) => outcome === 'answered');
    if (confirmed.length === 0) return later.length > 0;
    if (acquisition.outcome === 'answered') return false;
    const isFollowed = confirmed.some(({ connection }) => connection === acquisition.connection);
    return !isFollowed && !acquisition.connection.isOpen;
  });
}

export function isAcquisition({ words: [command] }: Sent): boolean {
  return command === 'KLOCK' || command === 'KMLOCK';
}

function isRelease({ words: [command] }: Sent): boolean {
  return command === 'KUNLOCK' || command === 'KMUNLOCK';
}

function findOwner(words: Words): string | undefined {
  const [command, second, third] = words;
  if (command === 'KMLOCK' || command === 'KMUNLOCK') return String(words[2 + Number(second)]);
  if (command === 'KGET') return third === 'OWNER' ? String(words[3]) : undefined;
  return ['KLOCK', 'KUNLOCK', 'KEXTEND'].includes(String(command)) ? String(third) : undefined;
}
