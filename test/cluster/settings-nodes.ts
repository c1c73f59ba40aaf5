import {
  type ControlMessage,
  decodeControl,
  encodeControl,
} from '../../src/cluster/control-message.ts';
import { MasterNames } from '../../src/cluster/master-names.ts';
import { recordMember } from '../../src/cluster/member-record.ts';
import { MemberSettings } from '../../src/cluster/member-settings.ts';
import { SettingChanges } from '../../src/cluster/setting-changes.ts';
import { type ClusterNode, differingSettingsOf } from '../../src/commands/server/cluster-view.ts';
import { Config } from '../../src/config/config.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import type { Partition } from '../../src/partition/partition.ts';
import type { Reply } from '../../src/resp/reply.ts';
import { sharedSettingsOf } from '../../src/server/node-settings.ts';
import { createLogger } from '../../src/telemetry/logging.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

export const ids = [1, 2, 3];

interface Member {
  readonly config: Config;
  readonly members: MemberSettings;
  readonly changes: SettingChanges;
}

/** Three nodes that share one copy of partition 0. A node that is down doesn't read it. */
export class Nodes {
  readonly down = new Set<number>();
  readonly inFlight: (readonly [number, Buffer])[] = [];
  leader = 3;
  readonly leftOut = new Set<number>();
  nowMs = 0;
  sentCount = 0;
  readonly #keyspace = new Keyspace(new CommittedState(16), { leaseGuardPercent: 0 });
  readonly #nodes = new Map<number, Member>();
  readonly #names = new Map<number, MasterNames>();
  #index = 0;

  constructor(...given: readonly Record<string, string>[]) {
    for (const nodeId of ids) {
      recordMember(this.#keyspace, { nodeId, role: 'voter', incarnation: 1, address: '' });
      this.start(nodeId, given[nodeId - 1]);
    }
  }

  start(nodeId: number, given: Record<string, string> = {}): void {
    const config = new Config(new Map(Object.entries(given)));
    const log = createLogger({ level: 'silent', format: 'text', write: () => {} });
    const meta = Object.defineProperties({ keyspace: this.#keyspace } as Partition, {
      ready: { get: () => this.leader === nodeId },
      scriptsIndex: { get: () => this.#index },
    });
    const sendControl = (to: number, body: Buffer) =>
      !this.down.has(to) && !this.down.has(nodeId) && this.inFlight.push([to, body]) > 0;
    const settings = sharedSettingsOf(config, log);
    const options = { nodeId, partitions: [meta], settings, sendControl, onProgress: () => {} };
    const cluster = {
      peers: new Map(ids.map((id) => [id, ''])),
      health: {
        helloOf: (id: number) => ({ nodeId: id }) as PeerHello,
        stateOf: (id: number) => (this.down.has(id) ? ('down' as const) : ('up' as const)),
      },
      leftOut: this.leftOut,
    };
    const names = new MasterNames();
    this.#names.set(nodeId, names);
    const members = new MemberSettings({ ...options, masterNames: () => names }, cluster);
    const monotonicMs = () => this.nowMs;
    const pass = (message: ControlMessage) => sendControl(this.leader, encodeControl(message));
    const changes = new SettingChanges({ ...options, meta, members, monotonicMs, pass }, cluster);
    this.#nodes.set(nodeId, { config, members, changes });
    for (const [id, other] of this.#nodes) if (id !== nodeId) other.members.linkUp(nodeId);
  }

  namesOf(nodeId: number): MasterNames {
    return this.#names.get(nodeId) as MasterNames;
  }

  /** Lets a node read partition 0, and run its periodic checks. */
  check(nodeId: number): void {
    const node = this.#nodes.get(nodeId);
    if (node === undefined || this.down.has(nodeId)) return;
    node.changes.follow();
    node.changes.check();
    node.members.check();
  }

  deliver([to, body]: readonly [number, Buffer]): void {
    const message: ControlMessage = decodeControl(body);
    const node = this.#nodes.get(to);
    this.sentCount += 1;
    if (message.kind === 'settings') node?.members.receive(message);
    if (message.kind === 'settings-proposal') node?.changes.record(message);
  }

  commit(): void {
    this.#index += 1;
    this.#keyspace.seal(this.#index);
    this.#keyspace.commit(this.#index, 0);
  }

  /** Lets a second pass, in which all messages arrive and all entries commit. */
  settle(): void {
    for (let round = 0; round < 10; round += 1) {
      this.nowMs += 100;
      for (const id of ids) this.check(id);
      for (let next = this.inFlight.shift(); next; next = this.inFlight.shift()) this.deliver(next);
      this.commit();
    }
  }

  /** Runs CONFIG SET, and returns a list that receives the reply. */
  set(nodeId: number, values: Record<string, string>, mayWait = true): readonly Reply[] {
    const replies: Reply[] = [];
    const changes = new Map(Object.entries(values));
    const node = this.#nodes.get(nodeId);
    node?.config.set([...changes]);
    node?.changes.begin({ kind: 'configure', changes, mayWait }, (reply) => replies.push(reply));
    return replies;
  }

  seenBy(nodeId: number): Record<string, string> {
    const members = this.#nodes.get(nodeId)?.members;
    const nodes = ids.map((id) => ({ nodeId: id, settings: members?.of(id) }) as ClusterNode);
    return Object.fromEntries(differingSettingsOf(nodes));
  }

  valuesOf(name: 'max-ttl' | 'command-time-limit'): readonly number[] {
    return ids.map((id) => this.#nodes.get(id)?.config.number(name) ?? -1);
  }
}
