import { randomBytes } from 'node:crypto';
import type { ByteString } from '../base/byte-string.ts';
import type { ClusterNode } from '../commands/server/cluster-view.ts';
import { NEVER } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
import { type ControlMessage, encodeControl } from './control-message.ts';
import type { Health } from './health.ts';
import type { MasterNames, NamesByPort } from './master-names.ts';
import { findMember, memberDb } from './member-record.ts';

/*
 * A leader applies its own settings to all locks of its partitions, so some must be the same on
 * every node. Each node sends them to its peers when they change, and on every new link. The leader
 * of partition 0 also stores them there, for nodes that start while a member is down.
 *
 * `setting-changes.ts` changes the values on all nodes.
 */

/** Values of settings, by name. */
export type SettingValues = ReadonlyMap<ByteString, ByteString>;

export interface SettingsReport {
  readonly nodeId: number;
  readonly values: SettingValues;
  /** Never stored. */
  readonly masterNames?: NamesByPort | undefined;
}

/** This node's settings that must be the same on every node. */
export interface SharedSettings {
  /** Returns the same object until a value changes. Equivalent values have the same text. */
  read(): SettingValues;
  /** Applies a CONFIG SET that a client has sent to the node `nodeId`. */
  adopt(changes: SettingValues, nodeId: number): void;
}

export interface MemberSettingsOptions {
  readonly nodeId: number;
  readonly partitions: readonly Partition[];
  readonly settings?: SharedSettings | undefined;
  readonly masterNames?: (() => MasterNames) | undefined;
  readonly sendControl: (nodeId: number, body: Buffer) => boolean;
  /** Called after a proposal or a message. */
  readonly onProgress: () => void;
}

interface Peers {
  readonly peers: ReadonlyMap<number, string>;
  readonly health: Pick<Health, 'helloOf' | 'stateOf'>;
}

/** Reports carry the ID of the process among the values. */
const processIdName = 'process-id';

/** Knows the process and the shared settings of every member. */
export class MemberSettings {
  /** Distinguishes this process from all others, including earlier ones of this node. */
  readonly processId = randomBytes(8).toString('base64url');
  readonly #options: MemberSettingsOptions;
  readonly #cluster: Peers;
  /** The last report of each peer. */
  readonly #received = new Map<number, SettingValues>();
  /** The report that each peer has been sent since its last new link. */
  readonly #sent = new Map<number, SettingsReport>();

  constructor(options: MemberSettingsOptions, cluster: Peers) {
    this.#options = options;
    this.#cluster = cluster;
  }

  /** Returns the settings of a member; those of its last report if it is down. */
  of(nodeId: number): ClusterNode['settings'] {
    return this.#findCurrent(nodeId) ?? this.#findStored(nodeId) ?? this.#received.get(nodeId);
  }

  /** The last known processes of all members. Those that are unreachable may still be running. */
  get processIds(): readonly string[] {
    const reports = [...this.#cluster.peers.keys()].flatMap((nodeId) => [
      this.#received.get(nodeId),
      this.#findStored(nodeId),
    ]);
    return [this.processId, ...reports.flatMap((values) => values?.get(processIdName) ?? [])];
  }

  /** Returns the members that haven't reported this node's value of the setting. */
  findLacking(name: ByteString): readonly number[] {
    const own = this.#options.settings?.read().get(name);
    return [...this.#cluster.peers.keys()].filter((nodeId) => {
      const values = this.#findCurrent(nodeId) ?? this.#received.get(nodeId);
      // During an upgrade, a node may share fewer settings.
      return values === undefined || (values.get(name) ?? own) !== own;
    });
  }

  /** The peer may have restarted, or lost a message with the old link. */
  linkUp(nodeId: number): void {
    this.#sent.delete(nodeId);
    this.report();
  }

  /** Sends and stores the values that have changed. Called about once a second. */
  check(): void {
    this.report();
    for (const nodeId of this.#cluster.peers.keys()) this.#store(nodeId);
  }

  receive({ nodeId, values, masterNames }: SettingsReport): void {
    if (!this.#cluster.peers.has(nodeId)) return;
    this.#received.set(nodeId, values);
    if (masterNames !== undefined) this.#options.masterNames?.().receive(masterNames);
    this.check();
  }

  /** Sends this node's values to the peers that don't have them. */
  report(): void {
    const { nodeId, settings, sendControl, onProgress } = this.#options;
    const own = settings?.read();
    if (own === undefined) return;
    const report = { nodeId, values: own, masterNames: this.#options.masterNames?.().report };
    for (const peer of this.#cluster.peers.keys()) {
      if (peer === nodeId || this.#cluster.health.helloOf(peer) === undefined) continue;
      const sent = this.#sent.get(peer);
      if (sent?.values === own && sent.masterNames === report.masterNames) continue;
      const values = this.#withProcessId(own);
      const message: ControlMessage = { kind: 'settings', ...report, values };
      if (sendControl(peer, encodeControl(message))) this.#sent.set(peer, report);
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

  /** Returns the values of this node, or of a peer that still runs and would report a change. */
  #findCurrent(nodeId: number): SettingValues | undefined {
    if (nodeId !== this.#options.nodeId) {
      return this.#isReachable(nodeId) ? this.#received.get(nodeId) : undefined;
    }
    const own = this.#options.settings?.read();
    return own && this.#withProcessId(own);
  }

  #findStored(nodeId: number): SettingValues | undefined {
    const [meta] = this.#options.partitions;
    const text = meta?.keyspace.committed.find(memberDb, keyOf(nodeId))?.value;
    return text === undefined ? undefined : new Map(JSON.parse(text));
  }

  #withProcessId(values: SettingValues): SettingValues {
    return new Map(values).set(processIdName, this.processId);
  }

  #isReachable(nodeId: number): boolean {
    return this.#cluster.health.stateOf(nodeId) !== 'down';
  }
}

function keyOf(nodeId: number): string {
  return `settings:${nodeId}`;
}
