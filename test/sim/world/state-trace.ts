import {
  type AppliedEffect,
  isKeyEffect,
  keyOf,
  leaseAfter,
} from '../../../src/keyspace/effect.ts';
import { holdersOf } from '../../../src/keyspace/holders.ts';
import type { Partition } from '../../../src/partition/partition.ts';
import { type Entry, nodeOf } from '../../../src/raft/types.ts';
import type { Scheduler } from './scheduler.ts';

/**
 * Receives a line of a trace.
 *
 * @param isRoutine true for a reply, a commit or a replica's progress; false for a fault, a new
 *   leader, a change of the members or users, or a node's log line, which concern every key
 */
export type OnTrace = (line: string, isRoutine: boolean) => void;

/** Prints a line for each state change, with its virtual time. */
export class StateTrace {
  readonly #scheduler: Scheduler;
  readonly #write: OnTrace;
  readonly #last = new Map<string, { line: string; ready: boolean }>();

  constructor(scheduler: Scheduler, write: OnTrace) {
    this.#scheduler = scheduler;
    this.#write = write;
  }

  tell(line: string, isRoutine = false): void {
    this.#write(`${this.#scheduler.nowMs.toFixed(3).padStart(12)} ${line}`, isRoutine);
  }

  /** Prints the effects of a committed entry. */
  committed(partition: number, entry: Entry, effects: readonly AppliedEffect[]): void {
    const what = effects.map((effect) => {
      if (!isKeyEffect(effect)) return effect.kind;
      const lease = leaseAfter(effect);
      if (lease === undefined) return `${effect.kind} ${keyOf(effect).key}`;
      const { key, token, expiresAtMs } = lease;
      const owners = holdersOf(lease).map(({ owner }) => owner);
      const value = shorten(owners.length > 0 ? owners.join(' ') : lease.value, 200);
      return `${effect.kind} ${key} ${value} token ${token} until ${expiresAtMs}`;
    });
    const place = `partition ${partition} commits ${entry.index}/${entry.term}`;
    this.tell(`${place} at log time ${entry.timeMs}: ${what.join(', ')}`, partition !== 0);
  }

  /** Prints the state of a replica if it has changed since the last call. */
  look(nodeId: number, { id, raft, appliedIndex, ready }: Partition): void {
    const { voters, outgoing, learners } = raft.configuration;
    const members =
      `${voters.map(nodeOf).join()}` +
      (outgoing.length > 0 ? ` from ${outgoing.map(nodeOf).join()}` : '') +
      (learners.length > 0 ? ` learning ${learners.map(nodeOf).join()}` : '');
    const now =
      `${raft.role}${ready ? ' ready' : ''} term ${raft.term} last ${raft.lastIndex}/` +
      `${raft.lastTerm} commit ${raft.commitIndex} applied ${appliedIndex} of ${members}`;
    const key = `${nodeId}/${id}`;
    const last = this.#last.get(key);
    if (last?.line === now) return;
    this.#last.set(key, { line: now, ready });
    this.tell(`node ${nodeId} partition ${id}: ${now}`, ready === (last?.ready ?? false));
  }
}

/** Splits a line into the words that may be keys or owners, which may contain colons and dots. */
export function wordsOf(line: string): readonly string[] {
  return line.split(/[:.]?(?:[\s,;"()[\]]+|$)/);
}

/** Returns the start of a text, as one printable line. */
export function shorten(text: string, lengthMax: number): string {
  return text.slice(0, lengthMax).replace(/[^!-~]+/g, ' ');
}
