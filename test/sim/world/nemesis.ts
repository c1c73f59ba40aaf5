import { tokenOf } from '../../../src/keyspace/lease.ts';
import type { RaftPacket } from '../../../src/transport/packet.ts';
import type { Prng } from '../../harness/prng.ts';
import type { TokenChecker } from '../checkers/token-checker.ts';
import type { FaultKind, Profile } from '../profile.ts';
import type { Network } from './network.ts';
import type { ChangeKind, Operator } from './operator.ts';
import { rollBack } from './rollback.ts';
import type { Roster } from './roster.ts';
import type { Scheduler } from './scheduler.ts';
import type { SimNode } from './sim-node.ts';
import { addressOf } from './sim-transport.ts';

export interface NemesisOptions {
  readonly prng: Prng;
  readonly profile: Profile;
  readonly scheduler: Scheduler;
  readonly network: Network<readonly RaftPacket[]>;
  readonly roster: Roster;
  readonly operator: Operator;
  readonly tokens: TokenChecker;
  readonly health: { look(): void };
  readonly trace: (line: string) => void;
  /** Called when the process of a node has crashed. */
  readonly died: (nodeId: number) => void;
}

const outageMsMin = 200;
const pauseMs = { least: 20, most: 8_000 };
/** Most of these stalls end before the link breaks. */
const stallMs = { least: 200, most: 3_000 };
const slowMicrosMost = [400_000, 400_000, 3_000_000];
const dialMicrosMost = 5_000_000;
const wallJumpMsMost = 10_000_000;
const absurdWallTimesMs = [Date.UTC(1970, 0, 2), Date.UTC(2099, 0, 1)];
/** As many tokens as the clock passes in 40 seconds. */
const lostTokenCountMost = 10_000_000;
const wishTicks = 40;
const wishRepeats = 8;
/** Faults start after this time, when all groups exist. */
const calmMicros = 3_000_000;

/** Injects the faults of a run at random times, and ends each one after a while. */
export class Nemesis {
  readonly counts = new Map<FaultKind, number>();
  readonly #options: NemesisOptions;
  /** The nodes whose wall clocks show 1970 or 2099. */
  readonly #absurdClocks = new Set<number>();
  #stopped = false;

  constructor(options: NemesisOptions) {
    this.#options = options;
  }

  start(): void {
    if (this.#options.profile.faults.length === 0) return;
    this.#options.scheduler.after(calmMicros, () => this.#next());
  }

  /** Crashes or isolates nodes at this moment, if the run has such faults. */
  strikeNow(): void {
    const { faults } = this.#options.profile;
    const kinds = (['crash', 'power-loss', 'all-down', 'isolate', 'halves'] as const).filter(
      (kind) => faults.includes(kind),
    );
    if (this.#stopped || kinds.length === 0) return;
    const kind = this.#options.prng.pick(kinds);
    this.#count(kind);
    this.#begin(kind);
  }

  /** Delays the requests that a node gets next, if the run has pauses or one-way partitions. */
  delay(nodeId: number, pauseMsExact?: number): void {
    const { profile, prng, roster, network, scheduler } = this.#options;
    const kinds = (['pause', 'one-way'] as const).filter((kind) => profile.faults.includes(kind));
    const node = roster.exposed.find((each) => each.nodeId === nodeId);
    const isCalm = this.#stopped || scheduler.nowMicros < calmMicros;
    if (isCalm || kinds.length === 0 || node === undefined) return;
    const kind = pauseMsExact === undefined ? prng.pick(kinds) : 'pause';
    this.#count(kind);
    if (pauseMsExact !== undefined) return this.#pause(node, pauseMsExact);
    // Another node may be the leader, which then keeps the forwarded requests.
    if (kind === 'pause') return this.#pause(prng.oneIn(3) ? this.#pickNode() : node);
    const peerIds = roster.exposed.map((peer) => peer.nodeId).filter((id) => id !== nodeId);
    const ms = prng.between(stallMs.least, stallMs.most);
    this.#tell(`the links from node ${nodeId} stall for ${ms} ms`);
    for (const to of peerIds) network.block(nodeId, to);
    scheduler.after(ms * 1_000, () => {
      for (const to of peerIds) network.unblock(nodeId, to);
    });
  }

  /** Ends all faults, injects no more, and starts the nodes that are down. */
  heal(): void {
    this.#stopped = true;
    const { network, roster, operator } = this.#options;
    operator.stop();
    network.heal();
    for (const node of roster.machines) {
      node.clock.setRate(1);
      node.disk.slowMicros = 0;
      node.disk.failing = undefined;
      node.disk.profile = { ...node.disk.profile, syncMicrosMax: 300 };
      node.disk.unstick();
      node.process?.resume();
    }
    for (const node of roster.active) node.start();
    if (roster.active.length > 1) this.#settleMembers(wishRepeats);
  }

  #next(): void {
    const { prng, profile, scheduler } = this.#options;
    scheduler.after(prng.below(2 * profile.faultEveryMs * 1_000), () => {
      if (this.#stopped) return;
      const kind = prng.pick(profile.faults);
      if (isChange(kind)) this.#change(kind);
      else {
        this.#count(kind);
        this.#begin(kind);
      }
      this.#next();
    });
  }

  /** Starts a membership change, or skips it if it isn't possible now. */
  #change(kind: ChangeKind): void {
    if (this.#options.operator.begin(kind)) this.#count(kind);
  }

  #count(kind: FaultKind): void {
    this.counts.set(kind, (this.counts.get(kind) ?? 0) + 1);
  }

  #begin(kind: Exclude<FaultKind, ChangeKind>): void {
    switch (kind) {
      case 'crash':
      case 'power-loss':
        return this.#crash(this.#pickNode(), kind === 'power-loss');
      case 'all-down': {
        const { profile } = this.#options;
        // Runs without power failures show what survives all other faults.
        const power = this.#options.prng.oneIn(2) && profile.faults.includes('power-loss');
        for (const node of this.#options.roster.exposed) this.#crash(node, power);
        return;
      }
      case 'pause':
        return this.#pause(this.#pickNode());
      case 'drift':
        return this.#drift(this.#pickNode());
      case 'wall-jump':
        return this.#jump(this.#pickNode());
      case 'absurd-clock':
        return this.#jumpAbsurdly(this.#pickNode());
      case 'lost-token':
        return this.#loseTokens();
      case 'isolate':
      case 'halves':
      case 'one-way':
      case 'ring':
        return this.#partition(kind);
      case 'link-reset':
        return this.#resetLinks();
      case 'one-way-link':
      case 'slow-dials':
        return this.#hinderDials(kind);
      case 'slow-disk':
      case 'stuck-disk':
      case 'disk-error':
      case 'disk-full':
        return this.#disk(kind, this.#pickNode());
      case 'bit-flip':
        return this.#flip();
      case 'rollback':
        return rollBack(this.#pickNode(), () => !this.#stopped && this.#isWhole(), this.#options);
      case 'transfer':
        return this.#transfer();
    }
  }

  #crash(node: SimNode, power: boolean): void {
    if (node.process === undefined) return;
    const { prng, scheduler } = this.#options;
    this.#tell(`node ${node.nodeId} ${power ? 'loses power' : 'is killed'}`);
    node.crash(power);
    this.#options.died(node.nodeId);
    const ms = prng.oneIn(2) ? prng.between(outageMsMin, 2_000) : this.#drawOutageMs();
    scheduler.after(ms * 1_000, () => node.start());
  }

  #resetLinks(): void {
    const { prng, network } = this.#options;
    const [from, to] = [this.#pickNode().nodeId, this.#pickNode().nodeId];
    if (from === to) {
      this.#tell(`all links of node ${from} are reset and refused`);
      return network.restartProxy(from);
    }
    this.#tell(`link ${from}-${to} is reset`);
    network.reset(from, to);
    if (prng.oneIn(2)) network.reset(to, from);
  }

  #hinderDials(kind: 'one-way-link' | 'slow-dials'): void {
    const { prng, scheduler, network } = this.#options;
    const [from, to] = [this.#pickNode().nodeId, this.#pickNode().nodeId];
    const ms = this.#drawOutageMs();
    this.#tell(`${kind}: ${from}>${to} for ${ms} ms`);
    if (kind === 'slow-dials') {
      network.delayDials(from, prng.below(dialMicrosMost));
      network.reset(from, to);
    } else network.block(from, to, 'connection');
    scheduler.after(ms * 1_000, () => {
      if (kind === 'slow-dials') network.delayDials(from, 0);
      else network.unblock(from, to);
    });
  }

  #pause(node: SimNode, msExact?: number): void {
    const { process } = node;
    if (process === undefined || process.paused) return;
    const { prng, scheduler } = this.#options;
    const ms = msExact ?? prng.between(pauseMs.least, prng.oneIn(2) ? 500 : pauseMs.most);
    this.#tell(`node ${node.nodeId} is paused for ${ms} ms`);
    process.pause();
    scheduler.after(ms * 1_000, () => {
      this.#tell(`node ${node.nodeId} continues`);
      process.resume();
    });
  }

  #drift(node: SimNode): void {
    const { prng, profile } = this.#options;
    const rate = 1 + (prng.between(-100, 100) / 100) * profile.drift;
    this.#tell(`the clock of node ${node.nodeId} runs at ${rate.toFixed(4)}`);
    node.clock.setRate(rate);
  }

  #jump(node: SimNode): void {
    const { prng } = this.#options;
    const ms = prng.between(-wallJumpMsMost, wallJumpMsMost);
    this.#tell(`the wall clock of node ${node.nodeId} jumps by ${ms} ms`);
    node.clock.wallOffsetMs += ms;
  }

  /** Sets a wall clock to 1970 or 2099 for a while. */
  #jumpAbsurdly({ nodeId, clock }: SimNode): void {
    const { prng, scheduler } = this.#options;
    if (this.#absurdClocks.has(nodeId)) return;
    const wallMs = prng.pick(absurdWallTimesMs);
    const jumpMs = wallMs - clock.wallMs;
    const ms = this.#drawOutageMs();
    this.#tell(`the wall clock of node ${nodeId} shows ${new Date(wallMs).toJSON()} for ${ms} ms`);
    this.#absurdClocks.add(nodeId);
    clock.wallOffsetMs += jumpMs;
    scheduler.after(ms * 1_000, () => {
      this.#absurdClocks.delete(nodeId);
      clock.wallOffsetMs -= jumpMs;
    });
  }

  /** Reports a leap to the leaders on one node, as a follower with a copied folder does. */
  #loseTokens(): void {
    const { prng, tokens } = this.#options;
    const { nodeId, process } = this.#pickNode();
    const count = prng.between(1, lostTokenCountMost);
    // A paused process would get this input in one event with earlier requests.
    if (process === undefined || process.paused) return;
    process.inTurn(() => {
      for (const partition of process.partitions ?? []) {
        const { id, raft, keyspace } = partition;
        if (!raft.isLeader) continue;
        const token = tokenOf(keyspace.lastToken + count);
        this.#tell(`node ${nodeId} learns that partition ${id} has lost the tokens up to ${token}`);
        tokens.lost({ partition: id, term: raft.term }, token);
        partition.raiseLostToken(token);
      }
    });
  }

  #partition(kind: 'isolate' | 'halves' | 'one-way' | 'ring'): void {
    const { scheduler, network } = this.#options;
    const blocked = this.#blockedLinks(kind);
    const ms = this.#drawOutageMs();
    this.#tell(`${kind}: ${blocked.map(([from, to]) => `${from}>${to}`).join(' ')} for ${ms} ms`);
    for (const [from, to] of blocked) network.block(from, to);
    scheduler.after(ms * 1_000, () => {
      this.#tell(`${kind} ends`);
      for (const [from, to] of blocked) network.unblock(from, to);
    });
  }

  #blockedLinks(kind: 'isolate' | 'halves' | 'one-way' | 'ring'): readonly [number, number][] {
    const { prng, roster } = this.#options;
    const ids = roster.exposed.map(({ nodeId }) => nodeId);
    const count = ids.length;
    const pairs = ids.flatMap((from) => ids.map((to): [number, number] => [from, to]));
    const others = pairs.filter(([from, to]) => from !== to);
    if (kind === 'isolate' || kind === 'one-way') {
      const alone = prng.pick(ids);
      if (kind === 'isolate') return others.filter((pair) => pair.includes(alone));
      const outward = prng.oneIn(2);
      return others.filter(([from, to]) => (outward ? from : to) === alone);
    }
    if (kind === 'halves') {
      const side = new Set(ids.filter(() => prng.oneIn(2)));
      return others.filter(([from, to]) => side.has(from) !== side.has(to));
    }
    // Each node reaches only its neighbours, so the nodes disagree about which peers are up.
    const gap = (from: number, to: number): number => (to - from + count) % count;
    if (count === 3) return others.filter(([from, to]) => gap(from, to) === 1);
    return others.filter(([from, to]) => gap(from, to) !== 1 && gap(to, from) !== 1);
  }

  #disk(kind: 'slow-disk' | 'stuck-disk' | 'disk-error' | 'disk-full', node: SimNode): void {
    const { prng, scheduler } = this.#options;
    const { disk } = node;
    const ms = Math.ceil(this.#drawOutageMs() / 2);
    this.#tell(`node ${node.nodeId}: ${kind} for ${ms} ms`);
    if (kind === 'slow-disk') disk.slowMicros = prng.below(prng.pick(slowMicrosMost));
    else if (kind === 'stuck-disk') disk.stuck = true;
    else disk.failing = kind === 'disk-full' ? 'ENOSPC' : 'EIO';
    // The fault may be over before the next regular look, although a slow write still lasts.
    this.#options.health.look();
    scheduler.after(ms * 1_000, () => {
      this.#tell(`node ${node.nodeId}: ${kind} ends`);
      if (kind === 'slow-disk') disk.slowMicros = 0;
      else if (kind === 'stuck-disk') disk.unstick();
      else disk.failing = undefined;
    });
  }

  /**
   * Damages the data of one node, but only while all others are intact, because data lost by a
   * majority can't be recovered.
   */
  #flip(): void {
    const node = this.#pickNode();
    if (!this.#isWhole() || node.process === undefined) return;
    node.crash(false);
    this.#options.died(node.nodeId);
    if (node.damage()) this.#tell(`node ${node.nodeId} is killed, and a bit of its disk flips`);
    this.#options.scheduler.after(1_000_000, () => node.start());
  }

  /**
   * Returns whether every member is running and its current incarnation is a voter in every group.
   */
  #isWhole(): boolean {
    const { roster, operator, profile } = this.#options;
    if (operator.busy || roster.active.some(({ rollback }) => rollback.isActive)) return false;
    const members = roster.of('member');
    for (let partition = 0; partition <= profile.partitionCount; partition += 1) {
      const replicas = members.map(({ process }) => process?.partitions?.[partition]?.raft);
      const ids = replicas.map((raft) => raft?.self);
      const leader = replicas.find((raft) => raft?.role === 'leader' && raft.leaderReady);
      // Until the leader has committed the end of a change, the others still need the old voters.
      if (leader === undefined || leader.changing) return false;
      const { voters } = leader.configuration;
      if (voters.length !== members.length) return false;
      if (ids.some((id) => id === undefined || !voters.includes(id))) return false;
    }
    return true;
  }

  /** Transfers the leadership of a partition to a random node, as an operator would. */
  #transfer(): void {
    const { prng, profile } = this.#options;
    const partition = prng.between(0, profile.partitionCount);
    const { nodeId } = this.#pickNode();
    this.#tell(`partition ${partition} is transferred to node ${nodeId}`);
    this.#pickNode().process?.administer((cluster) => cluster.transfer(partition, nodeId));
  }

  /** Repeats the requests, because they are lost while the meta group has no leader. */
  #settleMembers(repeats: number): void {
    const { roster, scheduler, profile } = this.#options;
    for (const { nodeId } of roster.of('leaving')) this.#setRole(nodeId, 'removed');
    for (const { nodeId } of roster.of('joining', 'member')) {
      this.#setRole(nodeId, 'learner');
      this.#setRole(nodeId, 'voter');
    }
    if (repeats === 0) return;
    scheduler.after(wishTicks * profile.tickMs * 1_000, () => this.#settleMembers(repeats - 1));
  }

  /** Sends the request to every node. Nodes that can't handle it forward it. */
  #setRole(nodeId: number, role: 'learner' | 'voter' | 'removed'): void {
    const address = addressOf(nodeId);
    for (const { process } of this.#options.roster.active) {
      process?.administer((cluster) => {
        cluster.setMember({ kind: 'member', nodeId, role, address });
      });
    }
  }

  #drawOutageMs(): number {
    return this.#options.prng.between(outageMsMin, this.#options.profile.outageMsMax);
  }

  #pickNode(): SimNode {
    return this.#options.prng.pick(this.#options.roster.exposed);
  }

  #tell(line: string): void {
    this.#options.trace(line);
  }
}

function isChange(kind: FaultKind): kind is ChangeKind {
  return kind === 'add' || kind === 'remove' || kind === 'replace' || kind === 'demote';
}
