import { assert } from '../../src/base/errors.ts';
import { decodeConfiguration } from '../../src/raft/configuration.ts';
import type { Message } from '../../src/raft/message.ts';
import type { Output } from '../../src/raft/replica.ts';
import {
  type Configuration,
  type Entry,
  indexOf,
  NO_REPLICA,
  type ReplicaId,
  replicaIdOf,
  type SnapshotMetadata,
} from '../../src/raft/types.ts';
import { Cluster, type ClusterObserver, type Node } from '../sim/core/cluster.ts';

/**
 * Replays a scenario. Unindented lines are commands, and the indented lines after them show their
 * effects. Returns the scenario with the actual behaviour, which should equal the input.
 *
 * - `nodes 3`, `nodes 3 learners 1 spares 1`: creates the group. A spare node isn't a member yet.
 * Must be the first command.
 * - `tick 1 x10`, `campaign 1`, `propose 1 text`, `read 1`, `compact 1 5`: inputs of node 1
 * - `save 1`, `save 1 x2`: completes the oldest disk writes of node 1
 * - `save all`: completes all disk writes of all nodes
 * - `deliver 1->2`, `deliver 1->2 x2`: delivers the oldest messages
 * - `deliver all`: delivers all messages
 * - `drop 1->2`: drops all messages in flight
 * - `double 1->2`: duplicates the oldest message
 * - `change 1 voters 2,3 learners 4`, `transfer 1 2`
 * - `stream 1->3`: delivers a requested snapshot
 * - `fail 1->3`: loses a requested snapshot
 * - `crash 1`, `crash 1 saving 2`: loses all unfinished writes except the oldest 2
 * - `restart 1`, `settle` (saves and delivers until nothing is left), `show` (roles and logs),
 * `members` (the configuration that each node knows)
 */
export function replayScenario(text: string): string {
  const lines: string[] = [];
  const scenario = new Scenario((line) => lines.push(`  ${line}`));
  for (const line of text.split('\n')) {
    if (line.startsWith('  ')) continue;
    lines.push(line);
    if (line !== '' && !line.startsWith('#')) scenario.run(line);
  }
  return lines.join('\n');
}

class Scenario implements ClusterObserver {
  readonly #print: (line: string) => void;
  #cluster: Cluster | undefined;
  readonly #stateLines = new Map<Node, string>();
  /** The packets that have been printed. */
  #printedPackets = new WeakSet<object>();

  constructor(print: (line: string) => void) {
    this.#print = print;
  }

  run(line: string): void {
    const words = line.split(' ');
    const [name = '', target = ''] = words;
    if (name === 'nodes') {
      this.#cluster = this.#start(words);
      return;
    }
    const cluster = this.#cluster;
    assert(cluster !== undefined, 'a scenario begins with the command "nodes"');
    if (name === 'settle') cluster.settle();
    else if (name === 'show') this.#show(cluster);
    else if (name === 'members') this.#members(cluster);
    else if (name === 'save' && target === 'all') saveAll(cluster);
    else if (name === 'deliver' && target === 'all') deliverAll(cluster);
    else if (target.includes('->')) this.#link(cluster, words);
    else this.#input(cluster, cluster.node(Number(target)), words);
  }

  #start(words: readonly string[]): Cluster {
    const amountOf = (name: string): number => {
      const at = words.indexOf(name);
      return at === -1 ? 0 : Number(words[at + 1]);
    };
    return new Cluster({
      voterCount: Number(words[1]),
      learnerCount: amountOf('learners'),
      spareCount: amountOf('spares'),
      observer: this,
    });
  }

  output(node: Node, output: Output): void {
    const { hardState, entries, committed, reads, lostReads } = output;
    if (hardState !== undefined) {
      const vote = hardState.votedFor === NO_REPLICA ? '-' : hardState.votedFor;
      this.#print(`${node.id} writes term ${hardState.term} vote ${vote}`);
    }
    if (entries.length > 0) this.#print(`${node.id} writes ${entriesText(entries)}`);
    for (const packet of this.#cluster?.network ?? []) {
      if (this.#printedPackets.has(packet)) continue;
      this.#printedPackets.add(packet);
      this.#print(`${packet.from}->${packet.to} ${messageText(packet.message)}`);
    }
    if (committed.length > 0) this.#print(`${node.id} applies ${entriesText(committed)}`);
    for (const { id, index } of reads) this.#print(`${node.id} confirms read ${id} at ${index}`);
    for (const id of lostReads) this.#print(`${node.id} gives up read ${id}`);
    for (const { to } of output.snapshotRequests)
      this.#print(`${node.id} sends a snapshot to ${to}`);
  }

  installs(node: Node, snapshot: SnapshotMetadata): void {
    this.#print(`${node.id} installs ${snapshotText(snapshot)}`);
  }

  settled(node: Node): void {
    const line = stateText(node);
    if (this.#stateLines.get(node) === line) return;
    this.#stateLines.set(node, line);
    this.#print(line);
  }

  #input(cluster: Cluster, node: Node, words: readonly string[]): void {
    const [name, , argument = '', count = '0'] = words;
    const times = argument.startsWith('x') ? Number(argument.slice(1)) : 1;
    for (let time = 0; time < times; time += 1) {
      if (name === 'tick') cluster.tick(node);
      else if (name === 'save') cluster.save(node);
      else if (name === 'campaign') cluster.campaign(node);
      else if (name === 'compact') cluster.compact(node, indexOf(Number(argument)));
      else if (name === 'restart') cluster.restart(node);
      else if (name === 'crash') cluster.crash(node, Number(count));
      else if (name === 'propose') this.#propose(cluster, node, argument);
      else if (name === 'read') this.#read(cluster, node);
      else if (name === 'change') this.#change(cluster, node, words);
      else if (name === 'transfer') this.#transfer(cluster, node, Number(argument));
      else assert(false, `unknown command "${name}"`);
    }
  }

  #propose(cluster: Cluster, node: Node, text: string): void {
    const index = cluster.propose(node, Buffer.from(text));
    if (index === undefined) this.#print(`${node.id} is not the leader`);
  }

  #read(cluster: Cluster, node: Node): void {
    if (cluster.readIndex(node) === undefined) this.#print(`${node.id} rejects the read`);
  }

  #change(cluster: Cluster, node: Node, words: readonly string[]): void {
    const target = { voters: idsAfter(words, 'voters'), learners: idsAfter(words, 'learners') };
    const index = cluster.change(node, target);
    if (index === 'busy') this.#print(`${node.id} is busy`);
    if (index === undefined) this.#print(`${node.id} rejects the change`);
  }

  #transfer(cluster: Cluster, node: Node, to: number): void {
    if (!cluster.transfer(node, replicaIdOf(to))) this.#print(`${node.id} rejects the transfer`);
  }

  #link(cluster: Cluster, words: readonly string[]): void {
    const [name, link = '', count = ''] = words;
    const [from = 0, to = 0] = link.split('->').map(Number);
    const times = count.startsWith('x') ? Number(count.slice(1)) : 1;
    if (name === 'drop') {
      while (cluster.takePacket(from, to) !== undefined);
      return;
    }
    if (name === 'stream' || name === 'fail') {
      const stream = cluster.takeStream(from, to);
      assert(stream !== undefined, `no snapshot is in flight on ${link}`);
      if (name === 'fail') cluster.failStream(stream);
      else cluster.finishStream(stream);
      return;
    }
    for (let time = 0; time < times; time += 1) {
      const packet = cluster.takePacket(from, to);
      assert(packet !== undefined, `no message is in flight on ${link}`);
      if (name === 'double') cluster.network.unshift(packet, packet);
      else cluster.deliver(packet);
    }
  }

  #members(cluster: Cluster): void {
    for (const { id, raft } of cluster.nodes) {
      if (raft === undefined) continue;
      const change = raft.changing ? ', changing' : '';
      this.#print(`${id} knows ${membersText(raft.configuration)}${change}`);
    }
  }

  #show(cluster: Cluster): void {
    for (const node of cluster.nodes) {
      this.#print(stateText(node));
      const { base, entries } = node.disk;
      this.#print(`  disk: after ${base.index}/${base.term}: ${entriesText(entries)}`);
      for (const peer of node.raft?.progress() ?? []) {
        const { id, state, matchIndex, nextIndex } = peer;
        this.#print(`  ${id}: ${state}, match ${matchIndex}, next ${nextIndex}`);
      }
    }
  }
}

function saveAll(cluster: Cluster): void {
  for (const node of cluster.nodes) while (node.writes.length > 0) cluster.save(node);
}

function deliverAll(cluster: Cluster): void {
  for (let packet = cluster.network.shift(); packet !== undefined;) {
    cluster.deliver(packet);
    packet = cluster.network.shift();
  }
}

function stateText(node: Node): string {
  const { raft } = node;
  if (raft === undefined) return `${node.id} is down`;
  const leader = raft.leader === NO_REPLICA ? '-' : raft.leader;
  const last = `${raft.lastIndex}/${raft.lastTerm}`;
  return (
    `${node.id} is ${raft.role}, term ${raft.term}, leader ${leader}, ` +
    `last ${last}, durable ${raft.durableIndex}, commit ${raft.commitIndex}` +
    (raft.transferring ? ', transferring' : '')
  );
}

/** Formats entries as `index/term:payload`. */
function entriesText(entries: readonly Entry[]): string {
  if (entries.length === 0) return 'nothing';
  return entries.map((entry) => `${entry.index}/${entry.term}:${payloadText(entry)}`).join(' ');
}

function payloadText({ kind, payload }: Entry): string {
  if (kind === 'configuration') return membersText(decodeConfiguration(payload));
  return payload.toString() || kind;
}

/**
 * Formats a configuration as `{1,2,3}`, with learners as `{1,2,3}+4`, and a joint one as
 * `{1,2}<{1,2,3}`.
 */
function membersText({ voters, outgoing, learners }: Configuration): string {
  const left = outgoing.length > 0 ? `<{${outgoing.join()}}` : '';
  return `{${voters.join()}}${left}${learners.map((id) => `+${id}`).join('')}`;
}

function snapshotText({ index, term, configuration }: SnapshotMetadata): string {
  return `${index}/${term} ${membersText(configuration)}`;
}

/** Parses the ids after the word `name`, as in `voters 2,3`. */
function idsAfter(words: readonly string[], name: string): readonly ReplicaId[] {
  const at = words.indexOf(name);
  const text = at === -1 ? undefined : words[at + 1];
  return text === undefined ? [] : text.split(',').map((id) => replicaIdOf(Number(id)));
}

function messageText(message: Message): string {
  const { kind, term, ...rest } = message;
  const fields: string[] = [];
  for (const [name, value] of Object.entries(rest)) {
    // This flag is rarely set, so print it only if it is.
    if (name === 'transfer') {
      if (value === true) fields.push(name);
    } else if (name === 'entries' && Array.isArray(value)) fields.push(`[${entriesText(value)}]`);
    else fields.push(`${name} ${String(value)}`);
  }
  return [`${kind} term ${term}`, ...fields].join(', ');
}
