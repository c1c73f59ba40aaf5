import { timing } from '../../../src/base/timing.ts';
import { preferredLeader } from '../../../src/cluster/leadership.ts';
import { statusReply } from '../../../src/commands/server/fencepost.ts';
import { NO_REPLICA, nodeOf } from '../../../src/raft/types.ts';
import type { Prng } from '../../harness/prng.ts';
import type { Invariant } from '../checkers/invariants.ts';
import { check } from '../checkers/violation.ts';
import { SteadyClient } from '../clients/steady-client.ts';
import type { SimNode } from '../world/sim-node.ts';
import type { World } from '../world/world.ts';

export const sicknessKinds = [
  'slow-disk',
  'stalled-disk',
  'equally-slow-disks',
  'equally-slow-disks-and-crash',
  'cannot-dial',
  'cannot-be-dialled',
  'slow-dials',
  'one-way-link',
  'broken-link',
] as const;

type Kind = (typeof sicknessKinds)[number];

/** One fault, and what the cluster owes its users while the fault lasts. */
interface Sickness {
  /** The nodes whose own clients may lose their locks at first, and those for which that lasts. */
  readonly disturbed: readonly SimNode[];
  readonly stranded: readonly SimNode[];
  /** Checks the cluster once it has had time to react. */
  readonly verify: () => void;
  readonly heal: () => void;
}

/** The time to notice a fault and to react, also if the sick disk has had nothing to write. */
const reactionMs = 7_000;
/** After a link breaks, leadership moves within this time to a node that reaches both ends. */
const bridgeMs = 4_000;
/** An election needs several writes, one after the other. */
const slowElectionMs = 25_000;
const recoveryMs = 20_000;
/** With healthy disks, a leadership transfer takes less than an election timeout. */
const transferMs = timing.electionTimeoutTicks * timing.tickMs;

/**
 * Makes one part of a healthy cluster sick at a time, and checks the promise of
 * docs/reference/guarantees.md: no holder loses its lock, locks are still granted, and the status
 * names the part.
 */
export class SickParts {
  readonly counts = new Map<`sick:${Kind}`, number>();
  readonly #world: World;
  readonly #prng: Prng;
  readonly #trace: (line: string) => void;
  readonly #nodes: readonly SimNode[];
  readonly #clients: ReadonlyMap<SimNode, SteadyClient>;

  constructor(world: World, prng: Prng, trace: (line: string) => void) {
    this.#world = world;
    this.#prng = prng;
    this.#trace = trace;
    this.#nodes = world.nodes.slice(0, world.profile.nodeCount);
    this.#clients = new Map(this.#nodes.map((node) => [node, new SteadyClient(world, node)]));
  }

  start(): void {
    this.#after(recoveryMs, () => {
      for (const client of this.#clients.values()) client.start();
      this.#next();
    });
  }

  #next(): void {
    this.#checkOk('a healed cluster is ok');
    const { scheduler, profile } = this.#world;
    if (scheduler.nowMs + slowElectionMs + 2 * recoveryMs > profile.safetyMs) {
      for (const client of this.#clients.values()) client.stop();
      return;
    }
    for (const client of this.#clients.values()) client.isExcused = false;
    this.#after(this.#prng.between(1_000, 3_000), () =>
      this.#strike(this.#prng.pick(sicknessKinds)),
    );
  }

  #strike(kind: Kind): void {
    const prng = this.#prng;
    const leader = this.#nodes.find((node) => ledCountOf(node, 1) > 0);
    const node = leader !== undefined && prng.oneIn(2) ? leader : prng.pick(this.#nodes);
    const other = prng.pick(this.#nodes.filter((each) => each !== node));
    this.#trace(`${kind}: node ${node.nodeId}, and perhaps node ${other.nodeId}`);
    this.counts.set(`sick:${kind}`, (this.counts.get(`sick:${kind}`) ?? 0) + 1);
    const { disturbed, stranded, verify, heal } = this.#begin(kind, node, other);
    this.#excuse([...disturbed, ...stranded]);
    this.#after(bridgeMs, () => this.#excuse(stranded));
    const ms = kind === 'equally-slow-disks-and-crash' ? slowElectionMs : reactionMs;
    this.#after(ms, verify);
    this.#after(ms + prng.below(8_000), () => {
      verify();
      this.#trace(`${kind} ends`);
      heal();
      this.#after(recoveryMs, () => this.#next());
    });
  }

  #begin(kind: Kind, node: SimNode, other: SimNode): Sickness {
    const others = this.#nodes.filter((each) => each !== node);
    switch (kind) {
      case 'slow-disk':
      case 'stalled-disk':
        return this.#sickDisk(node, kind === 'stalled-disk');
      case 'equally-slow-disks':
        return this.#slowDisks(undefined);
      case 'equally-slow-disks-and-crash':
        return this.#slowDisks(node);
      case 'cannot-dial':
        return this.#strand(node, this.#cut(others.map((to) => [node, to])));
      case 'cannot-be-dialled':
        return this.#strand(node, this.#cut(others.map((from) => [from, node])));
      case 'slow-dials':
        return this.#slowDials(node, others);
      case 'one-way-link':
        return this.#brokenLink(node, other, this.#cut([[node, other]]));
      case 'broken-link': {
        const links: readonly Link[] = [
          [node, other],
          [other, node],
        ];
        return this.#brokenLink(node, other, this.#cut(links));
      }
    }
  }

  /** Even the sick node's own clients keep their locks. */
  #sickDisk(node: SimNode, isStalled: boolean): Sickness {
    if (isStalled) node.disk.stuck = true;
    else node.disk.delayMicros = this.#prng.between(200_000, 1_500_000);
    const verify = (): void => {
      check(ledCountOf(node) === 0, 'a node with a sick disk leads nothing', () => {
        return `node ${node.nodeId} leads ${ledCountOf(node)} partitions`;
      });
      this.#checkNamed(this.#nodes, `node ${node.nodeId} has a .*disk`);
    };
    const heal = (): void => {
      node.disk.delayMicros = 0;
      node.disk.unstick();
    };
    return { disturbed: [], stranded: [], verify, heal };
  }

  /** No majority is healthy, so holders may lose their locks. But the cluster must not stop. */
  #slowDisks(crashed: SimNode | undefined): Sickness {
    const delayMicros = this.#prng.between(100_000, 850_000);
    for (const { disk } of this.#nodes) disk.delayMicros = delayMicros;
    crashed?.crash(false);
    if (crashed !== undefined) this.#world.nodeDied(crashed.nodeId);
    const termsBefore = this.#terms;
    const verify = (): void => {
      const ledCount = this.#nodes.reduce((sum, node) => sum + ledCountOf(node), 0);
      const isLed = ledCount === this.#world.groups.length;
      check(isLed, 'slow disks elect a leader', () => `${ledCount} partitions have one`);
      if (crashed !== undefined) return;
      check(this.#terms === termsBefore, 'equally slow disks cause no election', () => {
        return `the terms were ${termsBefore}, and are ${this.#terms}`;
      });
    };
    const heal = (): void => {
      for (const { disk } of this.#nodes) disk.delayMicros = 0;
      crashed?.start();
    };
    return { disturbed: [], stranded: this.#nodes, verify, heal };
  }

  #strand(node: SimNode, heal: () => void): Sickness {
    const verify = (): void => {
      const others = this.#nodes.filter((each) => each !== node);
      this.#checkNamed(others, `node ${node.nodeId} is connected in only one direction`);
      const isServed = node.process?.view?.groups().some((group) => group.isServed);
      check(isServed === false, 'a node is ready only while its commands get through', () => {
        return `node ${node.nodeId} says ${stateAt(node)}`;
      });
    };
    return { disturbed: [], stranded: [node], verify, heal };
  }

  /** The node loses its links, and needs seconds for each new one. */
  #slowDials(node: SimNode, others: readonly SimNode[]): Sickness {
    const { network } = this.#world;
    network.delayDials(node.nodeId, this.#prng.between(500_000, 4_000_000));
    for (const { nodeId } of others) network.reset(node.nodeId, nodeId);
    const verify = (): void => this.#checkOk('slow dials leave the cluster ok');
    const heal = (): void => network.delayDials(node.nodeId, 0);
    return { disturbed: [], stranded: [node], verify, heal };
  }

  #brokenLink(one: SimNode, other: SimNode, heal: () => void): Sickness {
    const ends = [one, other];
    const verify = (): void => {
      const others = this.#nodes.filter((each) => !ends.includes(each));
      this.#checkNamed(others, `node ${one.nodeId} does not reach node ${other.nodeId}`);
      this.#checkNamed(ends, '^degraded');
    };
    return { disturbed: ends, stranded: [], verify, heal };
  }

  #cut(links: readonly Link[]): () => void {
    const { network } = this.#world;
    for (const [from, to] of links) network.block(from.nodeId, to.nodeId, 'connection');
    return () => {
      for (const [from, to] of links) network.unblock(from.nodeId, to.nodeId);
    };
  }

  #checkNamed(nodes: readonly SimNode[], pattern: string): void {
    for (const node of nodes) {
      const state = stateAt(node);
      check(new RegExp(pattern).test(state), 'the status names the sick part', () => {
        return `node ${node.nodeId} says "${state}" instead of "${pattern}"`;
      });
    }
  }

  /**
   * Checks that every node says "ok". A recovered node may get a partition back at any moment, and
   * the status rightly shows no leader during that election, so the check waits for its end.
   */
  #checkOk(invariant: Invariant, waitedMs = 0): void {
    if (waitedMs < transferMs && this.#isLeadershipReturning) {
      this.#after(timing.tickMs, () => this.#checkOk(invariant, waitedMs + timing.tickMs));
      return;
    }
    for (const node of this.#nodes) {
      const state = stateAt(node);
      check(state === 'ok', invariant, () => `node ${node.nodeId} says "${state}"`);
    }
  }

  /** Whether a partition is electing its preferred leader, or a node lacks the result. */
  get #isLeadershipReturning(): boolean {
    const partitions = this.#nodes.flatMap(({ process }) => process?.partitions ?? []);
    return partitions.some(({ id, raft: { self, role, configuration } }) => {
      if (self !== preferredLeader({ id, configuration })) return false;
      const isUnknown = partitions.some(
        (each) => each.id === id && each.raft.leader === NO_REPLICA,
      );
      return isUnknown && (role === 'candidate' || role === 'leader');
    });
  }

  #excuse(nodes: readonly SimNode[]): void {
    for (const [node, client] of this.#clients) client.isExcused = nodes.includes(node);
  }

  get #terms(): string {
    const partitions = this.#nodes.flatMap(({ process }) => process?.partitions ?? []);
    return partitions.map(({ raft }) => `${raft.term}/${nodeOf(raft.leader)}`).join(' ');
  }

  #after(ms: number, act: () => void): void {
    this.#world.scheduler.after(ms * 1_000, act);
  }
}

/** The connection that the first node dials to the second. */
type Link = readonly [SimNode, SimNode];

/** Counts the partitions that a node leads, or only whether it leads the given one. */
function ledCountOf({ process }: SimNode, only?: number): number {
  const partitions = process?.partitions ?? [];
  return partitions.filter(({ id, ready }) => ready && id === (only ?? id)).length;
}

/** Returns the state that `fencepost cluster status` shows. */
export function stateAt({ process }: SimNode): string {
  const reply = process?.view && statusReply(process.view, { usesTls: false });
  const texts: readonly string[] =
    JSON.stringify(reply ?? '').match(/(?<="value":")(\\.|[^"])*/g) ?? [];
  return texts[texts.indexOf('state') + 1] ?? 'nothing';
}
