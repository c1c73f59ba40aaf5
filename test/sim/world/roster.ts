import type { SimNode } from './sim-node.ts';

/**
 * The role of a machine, as its operators see it: unused, being added, voter, being removed, or
 * removed.
 */
export type MachineRole = 'spare' | 'joining' | 'member' | 'leaving' | 'gone';

/** Tracks all machines and which of them should be members. */
export class Roster {
  readonly machines: readonly SimNode[];
  readonly #founderCount: number;
  readonly #standings = new Map<number, MachineRole>();

  /** @param machines all machines, the founders first */
  constructor(machines: readonly SimNode[], founderCount: number) {
    this.machines = machines;
    this.#founderCount = founderCount;
    for (const [at, { nodeId }] of machines.entries()) {
      this.#standings.set(nodeId, at < founderCount ? 'member' : 'spare');
    }
  }

  standingOf(nodeId: number): MachineRole {
    return this.#standings.get(nodeId) ?? 'spare';
  }

  set(nodeId: number, standing: MachineRole): void {
    this.#standings.set(nodeId, standing);
  }

  /** Returns the machines with one of these roles, ordered by id. */
  of(...standings: readonly MachineRole[]): readonly SimNode[] {
    return this.machines.filter(({ nodeId }) => standings.includes(this.standingOf(nodeId)));
  }

  /** The machines that should run a process. */
  get active(): readonly SimNode[] {
    return this.of('joining', 'member', 'leaving');
  }

  /** The machines that faults can affect. */
  get exposed(): readonly SimNode[] {
    return this.machines.filter((machine) => {
      const standing = this.standingOf(machine.nodeId);
      return standing === 'gone' ? machine.process !== undefined : standing !== 'spare';
    });
  }

  /** Whether all founders have been removed. */
  get isReplaced(): boolean {
    const founders = this.machines.slice(0, this.#founderCount);
    return founders.every(({ nodeId }) => this.standingOf(nodeId) === 'gone');
  }
}
