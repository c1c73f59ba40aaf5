import type { Reply } from '../../../src/resp/reply.ts';
import type { Prng } from '../../harness/prng.ts';
import type { Roster } from './roster.ts';
import type { Scheduler } from './scheduler.ts';
import type { SimNode } from './sim-node.ts';
import { addressOf } from './sim-transport.ts';

export type ChangeKind = 'add' | 'remove' | 'replace' | 'demote';

export interface OperatorOptions {
  readonly prng: Prng;
  readonly roster: Roster;
  readonly scheduler: Scheduler;
  readonly trace: (line: string) => void;
  /** Called when the removal of a node is confirmed. */
  readonly removed: (nodeId: number) => void;
  /** Called when a node is about to be added. */
  readonly invited: (nodeId: number) => void;
  /** Called when a machine is shut down. */
  readonly died: (nodeId: number) => void;
}

interface Step {
  readonly verb: 'ADD' | 'PROMOTE' | 'REMOVE';
  readonly nodeId: number;
}

/** The minimum and maximum number of voters. */
const voterCount = { least: 3, most: 6 };
const retryMs = { least: 500, most: 4_000 };
const hasteMsMax = 3_000;
/** The maximum time to wait for a reply. Nodes reply within `clusterChangeMs`. */
const patienceMs = 65_000;
const lookMs = 5_000;
/** How long a removed machine keeps running before it is shut down. */
const shutdownDelayMs = { least: 1_000, most: 60_000 };

/**
 * Changes the members of a running cluster with the same commands as a real operator. It sends each
 * command to random nodes until one replies OK. One plan runs at a time: add and promote a node,
 * remove one, replace one, or remove one temporarily.
 */
export class Operator {
  /** Commands confirmed with OK. */
  doneCount = 0;
  readonly #options: OperatorOptions;
  #steps: Step[] = [];
  /** Commands sent but not yet confirmed. */
  #openCount = 0;
  #stopped = false;

  constructor(options: OperatorOptions) {
    this.#options = options;
  }

  get busy(): boolean {
    return this.#steps.length > 0 || this.#openCount > 0;
  }

  /** Starts no further changes, and drops the remaining steps of the current one. */
  stop(): void {
    this.#stopped = true;
    this.#steps = [];
  }

  /** Records that the changes which `stop` has interrupted are complete. */
  finish(): void {
    const { roster, died } = this.#options;
    for (const { nodeId } of roster.of('joining')) roster.set(nodeId, 'member');
    for (const machine of roster.of('leaving', 'gone')) {
      roster.set(machine.nodeId, 'gone');
      if (machine.process === undefined) continue;
      machine.crash(false);
      died(machine.nodeId);
    }
  }

  /** Starts a membership change. Returns false if it isn't possible now. */
  begin(kind: ChangeKind): boolean {
    if (this.busy || this.#stopped) return false;
    const steps = this.#planOf(kind);
    if (steps === undefined) return false;
    this.#tell(`${kind}: ${steps.map(({ verb, nodeId }) => `${verb} ${nodeId}`).join(', ')}`);
    this.#steps = [...steps];
    this.#next();
    return true;
  }

  #planOf(kind: ChangeKind): readonly Step[] | undefined {
    const { prng, roster } = this.#options;
    const members = roster.of('member').map(({ nodeId }) => nodeId);
    const [oldest] = members;
    if (members.length < voterCount.least || oldest === undefined) return undefined;
    const old = prng.oneIn(3) ? prng.pick(members) : oldest;
    const remove: Step = { verb: 'REMOVE', nodeId: old };
    if (kind === 'remove') return members.length > voterCount.least ? [remove] : undefined;
    if (kind === 'demote') return [remove, ...comingOf(old)];
    if (members.length >= voterCount.most) return undefined;
    const machine = this.#unused();
    if (machine === undefined) return undefined;
    const coming = comingOf(machine.nodeId);
    return kind === 'add' ? coming : [...coming, remove];
  }

  /** Returns an unused machine, or else a removed one, whose disk is erased. */
  #unused(): SimNode | undefined {
    const { roster } = this.#options;
    const [spare] = roster.of('spare');
    if (spare !== undefined) return spare;
    const off = roster.of('gone').find(({ process }) => process === undefined);
    off?.erase();
    return off;
  }

  #next(): void {
    const step = this.#steps.shift();
    if (step === undefined) return;
    const { prng, roster, scheduler } = this.#options;
    const { verb, nodeId } = step;
    this.#openCount += 1;
    if (verb === 'ADD') this.#invite(nodeId);
    else if (verb === 'REMOVE') roster.set(nodeId, 'leaving');
    // A removal must be complete before the same node is added again.
    const hasty = verb !== 'REMOVE' && this.#steps.length > 0 && prng.oneIn(3);
    if (hasty) scheduler.after(prng.below(hasteMsMax) * 1_000, () => this.#next());
    this.#ask(step, () => {
      this.#openCount -= 1;
      this.doneCount += 1;
      this.#done(step);
      if (!hasty) this.#next();
    });
  }

  /** Starts the node now or shortly after, and so possibly before the cluster has added it. */
  #invite(nodeId: number): void {
    const { prng, roster, scheduler, invited } = this.#options;
    const machine = roster.machines.find((each) => each.nodeId === nodeId);
    roster.set(nodeId, 'joining');
    invited(nodeId);
    scheduler.after(prng.oneIn(2) ? 0 : prng.below(hasteMsMax) * 1_000, () => {
      // With its old disk, the node continues as the same replica. With an empty disk, it must
      // become a new one.
      if (machine?.process === undefined && prng.oneIn(2)) machine?.erase();
      machine?.start();
    });
  }

  #done({ verb, nodeId }: Step): void {
    const { prng, roster, scheduler, removed, died } = this.#options;
    if (verb === 'PROMOTE' && roster.standingOf(nodeId) === 'joining') roster.set(nodeId, 'member');
    if (verb !== 'REMOVE') return;
    roster.set(nodeId, 'gone');
    removed(nodeId);
    const ms = prng.between(shutdownDelayMs.least, shutdownDelayMs.most);
    scheduler.after(ms * 1_000, () => {
      if (roster.standingOf(nodeId) !== 'gone') return;
      const machine = roster.machines.find((each) => each.nodeId === nodeId);
      if (machine?.process === undefined) return;
      machine.crash(prng.oneIn(2));
      died(nodeId);
    });
  }

  /** Sends the command to random nodes until one replies OK. */
  #ask(step: Step, done: () => void): void {
    const { prng, roster, scheduler } = this.#options;
    if (this.#stopped) return;
    const again = (): void => {
      const ms = prng.between(retryMs.least, retryMs.most);
      scheduler.after(ms * 1_000, () => this.#ask(step, done));
    };
    const nodes = roster.of('member').filter(({ nodeId, status }) => {
      return status === 'up' && nodeId !== step.nodeId;
    });
    if (nodes.length === 0) return again();
    const node = prng.pick(nodes);
    const { process } = node;
    let over = false;
    const end = (then: () => void): void => {
      if (over) return;
      over = true;
      socket?.close();
      then();
    };
    const socket = process?.ask(argsOf(step), (reply: Reply) => {
      this.#tell(`${argsOf(step).join(' ')} at node ${node.nodeId}: ${JSON.stringify(reply)}`);
      end(reply.kind === 'error' ? again : done);
    });
    const untilMicros = scheduler.nowMicros + patienceMs * 1_000;
    const look = (): void => {
      if (over) return;
      const isLost = node.process !== process || socket?.hasEnded === true;
      const hopeless = isLost || scheduler.nowMicros > untilMicros;
      if (hopeless) end(again);
      else scheduler.after(lookMs * 1_000, look);
    };
    look();
  }

  #tell(line: string): void {
    this.#options.trace(`operator: ${line}`);
  }
}

function comingOf(nodeId: number): readonly Step[] {
  return [
    { verb: 'ADD', nodeId },
    { verb: 'PROMOTE', nodeId },
  ];
}

function argsOf({ verb, nodeId }: Step): readonly string[] {
  const address = verb === 'ADD' ? [addressOf(nodeId)] : [];
  return ['FENCEPOST', verb, `${nodeId}`, ...address];
}
