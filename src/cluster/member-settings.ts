import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { type AdminRequest, type ClusterNode, nameNodes } from '../commands/server/cluster-view.ts';
import { NEVER } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
import { nodeOf } from '../raft/types.ts';
import { OK, type Reply, simple } from '../resp/reply.ts';
import { type ControlMessage, encodeControl } from './control-message.ts';
import type { Health } from './health.ts';
import { findMember, memberDb } from './member-record.ts';

/*
 * A leader applies its own settings to all locks of its partitions, so some must be the same on
 * every node. Each node sends them to its peers when they change, and on every new link. The leader
 * of partition 0 also stores them there, for nodes that start while a member is down.
 *
 * CONFIG SET adds its changes to such a message. The peers apply them, and report their new values.
 */

/** Values of settings, by name. */
export type SettingValues = ReadonlyMap<ByteString, ByteString>;

export interface SettingsReport {
  readonly nodeId: number;
  readonly values: SettingValues;
  /** The settings that the receiver must change. */
  readonly changes: SettingValues;
}

/** This node's settings that must be the same on every node. */
export interface SharedSettings {
  /** Returns the same object until a value changes. Equivalent values have the same text. */
  read(): SettingValues;
  /** Applies the CONFIG SET of another node. */
  adopt(changes: SettingValues, nodeId: number): void;
}

interface MemberSettingsOptions {
  readonly nodeId: number;
  readonly partitions: readonly Partition[];
  readonly settings?: SharedSettings | undefined;
  readonly monotonicMs: () => number;
  readonly sendControl: (nodeId: number, body: Buffer) => boolean;
  /** Called after a proposal or a message. */
  readonly onProgress: () => void;
}

interface Peers {
  readonly peers: ReadonlyMap<number, string>;
  readonly health: Pick<Health, 'helloOf' | 'stateOf'>;
}

/** A CONFIG SET that waits for the reports of the peers. */
interface Pending {
  readonly names: readonly ByteString[];
  readonly deadlineMs: number;
  readonly done: (reply: Reply) => void;
}

const NO_VALUES: SettingValues = new Map();

/** Knows the shared settings of all members, and passes CONFIG SET on to them. */
export class MemberSettings {
  readonly #options: MemberSettingsOptions;
  readonly #cluster: Peers;
  /** The last report of each peer. */
  readonly #received = new Map<number, SettingValues>();
  /** The values that each peer has been sent since its last new link. */
  readonly #sent = new Map<number, SettingValues>();
  #pending: Pending[] = [];

  constructor(options: MemberSettingsOptions, cluster: Peers) {
    this.#options = options;
    this.#cluster = cluster;
  }

  /** Returns the settings of a member; those of its last report if it is down. */
  of(nodeId: number): ClusterNode['settings'] {
    return this.#findCurrent(nodeId) ?? this.#findStored(nodeId) ?? this.#received.get(nodeId);
  }

  /** The peer may have restarted, or lost a message with the old link. */
  linkUp(nodeId: number): void {
    this.#sent.delete(nodeId);
  }

  /** Sends and stores the values that have changed. Called about once a second. */
  check(): void {
    this.#report(NO_VALUES);
    for (const nodeId of this.#cluster.peers.keys()) this.#store(nodeId);
    this.#answer();
  }

  receive({ nodeId, values, changes }: SettingsReport): void {
    if (!this.#cluster.peers.has(nodeId)) return;
    this.#received.set(nodeId, values);
    if (changes.size > 0) this.#options.settings?.adopt(changes, nodeId);
    this.check();
  }

  /** Sends changes that this node has just made to its peers, and replies once they have them. */
  spread(
    { changes, mayWait }: Extract<AdminRequest, { kind: 'configure' }>,
    done: (reply: Reply) => void,
  ): void {
    const waits = mayWait && this.#pending.length < limits.clusterChangesMax;
    const deadlineMs = this.#options.monotonicMs() + (waits ? limits.settingsChangeMs : 0);
    this.#pending.push({ names: [...changes.keys()], deadlineMs, done });
    this.#report(changes);
    this.#answer();
  }

  #report(changes: SettingValues): void {
    const { nodeId, settings, sendControl, onProgress } = this.#options;
    const values = settings?.read();
    if (values === undefined) return;
    for (const peer of this.#cluster.peers.keys()) {
      if (peer === nodeId || this.#cluster.health.helloOf(peer) === undefined) continue;
      if (changes.size === 0 && this.#sent.get(peer) === values) continue;
      const message: ControlMessage = { kind: 'settings', nodeId, values, changes };
      if (sendControl(peer, encodeControl(message))) this.#sent.set(peer, values);
      onProgress();
    }
  }

  #store(nodeId: number): void {
    const [meta] = this.#options.partitions;
    const values = this.#findCurrent(nodeId);
    if (meta?.ready !== true || values === undefined || this.#cluster.peers.size < 2) return;
    const { keyspace } = meta;
    const text = JSON.stringify([...values]);
    if (findMember(keyspace, nodeId) === undefined) return;
    if (keyspace.find(memberDb, keyOf(nodeId))?.value === text) return;
    keyspace.put(memberDb, keyOf(nodeId), text, NEVER);
    this.#options.onProgress();
  }

  #answer(): void {
    const nowMs = this.#options.monotonicMs();
    for (const pending of this.#pending.splice(0)) {
      const lacking = [...this.#cluster.peers.keys()].filter((id) => !this.#has(id, pending.names));
      const mayFollow = lacking.some((id) => this.#isRunning(id));
      if (mayFollow && nowMs < pending.deadlineMs) this.#pending.push(pending);
      else pending.done(this.#replyWithout(lacking));
    }
  }

  /**
   * A change is in effect once all leaders have it. The other reply is no error, because that would
   * stop a script before it reaches the nodes that still need the change.
   */
  #replyWithout(lacking: readonly number[]): Reply {
    const leaders = this.#options.partitions.slice(1).map(({ raft }) => nodeOf(raft.leader));
    const hasEffect = leaders.every((id) => this.#cluster.peers.has(id) && !lacking.includes(id));
    if (hasEffect || lacking.length === 0) return OK;
    const advice = `run CONFIG SET on ${nameNodes(lacking)} too`;
    return simple(`PARTIAL changed on this node, but not on every leader; ${advice}`);
  }

  #has(nodeId: number, names: readonly ByteString[]): boolean {
    const [own, other] = [this.#options.settings?.read(), this.#findCurrent(nodeId)];
    return names.every((name) => own?.get(name) === other?.get(name));
  }

  /** Returns the values of this node, or of a peer that still runs and would report a change. */
  #findCurrent(nodeId: number): SettingValues | undefined {
    if (nodeId === this.#options.nodeId) return this.#options.settings?.read();
    return this.#isRunning(nodeId) ? this.#received.get(nodeId) : undefined;
  }

  #findStored(nodeId: number): SettingValues | undefined {
    const [meta] = this.#options.partitions;
    const text = meta?.keyspace.committed.find(memberDb, keyOf(nodeId))?.value;
    return text === undefined ? undefined : new Map(JSON.parse(text));
  }

  #isRunning(nodeId: number): boolean {
    return this.#cluster.health.stateOf(nodeId) !== 'down';
  }
}

function keyOf(nodeId: number): string {
  return `settings:${nodeId}`;
}
