/** What a folder has been through before a start. */
export const forkKinds = ['copy', 'move', 'repair', 'restore'] as const;

export type ForkKind = (typeof forkKinds)[number];

export const clockFaultKinds = ['ahead', 'behind', 'in 1970', 'in 2099'] as const;

/** The faults that only a server with clock-based tokens meets. */
export const accidentKinds = [
  'start over',
  'folder moved back',
  'frozen original',
  'two copies',
] as const;

export type AccidentKind = (typeof accidentKinds)[number];

const faultKinds = [
  'restore',
  'repair',
  'cp',
  'snapshot',
  'snapshots of all nodes',
  'volume snapshot',
  'move',
  'abandoned move',
  'copy and lagging node',
  'rsync',
  'rsync --inplace',
  'rsync from a running node',
  'rsync from a stopped node',
  'rsync that skips files',
  'grow',
  'replaced member',
  'kill',
  'SIGKILL in a start',
  'SIGINT in a start',
  'signal after a start',
  ...forkKinds.map((kind) => `signal in the first start of a ${kind}` as const),
  ...clockFaultKinds.map((kind) => `clock ${kind}` as const),
  ...accidentKinds,
] as const;

export type FaultKind = (typeof faultKinds)[number];

/** Counts the faults of all seeds. A fault counts only once its effect has been observed. */
export class FaultCounts {
  readonly #counts = new Map<FaultKind, number>();

  add(kind: FaultKind): void {
    this.#counts.set(kind, (this.#counts.get(kind) ?? 0) + 1);
  }

  describe(): string {
    const seen = faultKinds.filter((kind) => this.#counts.has(kind));
    const missing = faultKinds.filter((kind) => !this.#counts.has(kind));
    const counts = seen.map((kind) => `${kind} ${this.#counts.get(kind)}`);
    return `faults: ${counts.join(', ')}\nnever occurred: ${missing.join(', ') || 'none'}`;
  }
}
