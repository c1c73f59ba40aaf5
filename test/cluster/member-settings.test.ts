import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { decodeControl } from '../../src/cluster/control-message.ts';
import { recordMember } from '../../src/cluster/member-record.ts';
import { MemberSettings } from '../../src/cluster/member-settings.ts';
import { type ClusterNode, differingSettingsOf } from '../../src/commands/server/cluster-view.ts';
import { Config } from '../../src/config/config.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { replicaOf } from '../../src/raft/types.ts';
import { OK, type Reply } from '../../src/resp/reply.ts';
import { sharedSettingsOf } from '../../src/server/node-settings.ts';
import { createLogger } from '../../src/telemetry/logging.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

const ids = [1, 2, 3];

/** Three nodes that share one copy of partition 0. Node 3 leads. */
class Nodes {
  readonly down = new Set<number>();
  nowMs = 0;
  sentCount = 0;
  readonly #keyspace = new Keyspace(new CommittedState(16), { leaseGuardPercent: 0 });
  readonly #nodes = new Map<number, { config: Config; settings: MemberSettings }>();
  readonly #inFlight: (readonly [number, Buffer])[] = [];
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
    const raft = { leader: replicaOf(3, 1) };
    const partition = { ready: nodeId === 3, keyspace: this.#keyspace, raft } as Partition;
    const helloOf = (id: number) => ({ nodeId: id }) as PeerHello;
    const options = {
      nodeId,
      partitions: [partition, partition],
      settings: sharedSettingsOf(config, log),
      monotonicMs: () => this.nowMs,
      sendControl: (to: number, body: Buffer) =>
        !this.down.has(to) && this.#inFlight.push([to, body]) > 0,
      onProgress: () => {},
    };
    const settings = new MemberSettings(options, {
      peers: new Map(ids.map((id) => [id, ''])),
      health: { helloOf, stateOf: (id) => (this.down.has(id) ? 'down' : 'up') },
    });
    for (const other of this.#nodes.values()) other.settings.linkUp(nodeId);
    this.#nodes.set(nodeId, { config, settings });
  }

  check(): void {
    for (const [id, { settings }] of this.#nodes) {
      if (!this.down.has(id)) settings.check();
    }
  }

  /** Runs the periodic check, delivers all messages, and commits. */
  settle(): void {
    this.check();
    for (let next = this.#inFlight.shift(); next; next = this.#inFlight.shift()) {
      const [to, message] = [next[0], decodeControl(next[1])];
      this.sentCount += 1;
      if (message.kind === 'settings') this.#nodes.get(to)?.settings.receive(message);
    }
    this.#index += 1;
    this.#keyspace.seal(this.#index);
    this.#keyspace.commit(this.#index, 0);
  }

  /** Runs CONFIG SET max-ttl 60, and returns a list that receives the reply. */
  setOn(nodeId: number, mayWait = true): readonly Reply[] {
    const replies: Reply[] = [];
    const changes = new Map([['max-ttl', '60']]);
    const node = this.#nodes.get(nodeId);
    node?.config.set([...changes]);
    node?.settings.spread({ kind: 'configure', changes, mayWait }, (reply) => replies.push(reply));
    return replies;
  }

  seenBy(nodeId: number): Record<string, string> {
    const settings = this.#nodes.get(nodeId)?.settings;
    const nodes = ids.map((id) => ({ nodeId: id, settings: settings?.of(id) }) as ClusterNode);
    return Object.fromEntries(differingSettingsOf(nodes));
  }

  get ttls(): readonly number[] {
    return [...this.#nodes.values()].map(({ config }) => config.number('max-ttl'));
  }
}

const partial = (nodes: string) => ({
  kind: 'simple',
  text: expect.stringMatching(`^PARTIAL .* on ${nodes} too$`),
});

test('every node names a differing setting, with its invisible characters escaped', () => {
  const guarded = { 'guard-locks': 'ä\x1b:*' };
  const nodes = new Nodes(guarded, guarded);
  nodes.settle();
  const differing = { 'guard-locks': '"ä\\x1b:*" on nodes 1 and 2, "" on node 3' };
  for (const id of ids) expect(nodes.seenBy(id)).toEqual(differing);
  nodes.start(3, guarded);
  nodes.settle();
  for (const id of ids) expect(nodes.seenBy(id)).toEqual({});
});

test('equivalent values are no difference, and unchanged ones are sent once', () => {
  const given = { 'unique-owners': 'a:* b:*', 'lease-guard': '0.5' };
  const nodes = new Nodes(given, given, { 'unique-owners': 'b:* a:* a:*', 'lease-guard': '.50' });
  nodes.settle();
  nodes.settle();
  expect([nodes.seenBy(1), nodes.sentCount]).toEqual([{}, 6]);
});

test('a node that starts while another is down knows the settings of that one', () => {
  const nodes = new Nodes({}, { durability: 'ephemeral' });
  nodes.settle();
  nodes.down.add(2);
  nodes.start(1);
  nodes.settle();
  expect(nodes.seenBy(1).durability).toBe('"durable" on nodes 1 and 3, "ephemeral" on node 2');
});

test('CONFIG SET on a follower replies once all nodes have the value', () => {
  const nodes = new Nodes();
  nodes.settle();
  const replies = nodes.setOn(1);
  expect(replies).toEqual([]);
  nodes.settle();
  expect([replies, nodes.ttls]).toEqual([[OK], [60, 60, 60]]);
});

test.each([
  ['a follower is down', 2, OK],
  ['the leader is down', 3, partial('node 3')],
] as const)('CONFIG SET says whether it has an effect if %s', (_name, nodeId, reply) => {
  const nodes = new Nodes();
  nodes.down.add(nodeId);
  nodes.settle();
  const replies = nodes.setOn(1);
  nodes.settle();
  expect(replies).toEqual([reply]);
});

test('CONFIG SET waits for a limited time, and in a transaction not at all', () => {
  const nodes = new Nodes();
  nodes.settle();
  const replies = nodes.setOn(1);
  expect(nodes.setOn(1, false)).toEqual([partial('nodes 2 and 3')]);
  nodes.nowMs += limits.settingsChangeMs;
  nodes.check();
  expect(replies).toEqual([partial('nodes 2 and 3')]);
});
