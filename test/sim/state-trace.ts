import { type AppliedEffect, isKeyEffect, keyOf, leaseAfter } from '../../src/keyspace/effect.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { type Entry, nodeOf } from '../../src/raft/types.ts';
import type { Scheduler } from './scheduler.ts';

/** Prints a line for each state change, with its virtual time. */
export class StateTrace {
  readonly #scheduler: Scheduler;
  readonly #write: (line: string) => void;
  readonly #last = new Map<string, string>();

  constructor(scheduler: Scheduler, write: (line: string) => void) {
    this.#scheduler = scheduler;
    this.#write = write;
  }

  tell(line: string): void {
    this.#write(`${this.#scheduler.nowMs.toFixed(3).padStart(12)} ${line}`);
  }

  /** Prints the effects of a committed entry. */
  committed(partition: number, entry: Entry, effects: readonly AppliedEffect[]): void {
    const what = effects.map((effect) => {
      if (!isKeyEffect(effect)) return effect.kind;
      const lease = leaseAfter(effect);
      if (lease === undefined) return `${effect.kind} ${keyOf(effect).key}`;
      const { key, value, token, expiresAtMs } = lease;
      return `${effect.kind} ${key} ${value} token ${token} until ${expiresAtMs}`;
    });
    const place = `partition ${partition} commits ${entry.index}/${entry.term}`;
    this.tell(`${place} at log time ${entry.timeMs}: ${what.join(', ')}`);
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
    if (this.#last.get(key) === now) return;
    this.#last.set(key, now);
    this.tell(`node ${nodeId} partition ${id}: ${now}`);
  }
}
