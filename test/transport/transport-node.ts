import { protocolVersions } from '../../src/base/versions.ts';
import type { Message } from '../../src/raft/message.ts';
import { indexOf, replicaOf, termOf } from '../../src/raft/types.ts';
import type { PeerHello, ReceivedRefusal } from '../../src/transport/handshake.ts';
import type { OpaqueKind, Packet } from '../../src/transport/packet.ts';
import { Transport } from '../../src/transport/transport.ts';
import type { TransportOptions } from '../../src/transport/types.ts';

export const secret = Buffer.from('a secret that all nodes of the cluster know');

interface Happening {
  readonly what:
    | 'packet'
    | 'frame-end'
    | 'link'
    | 'incoming'
    | 'crashed'
    | 'writable'
    | 'refused'
    | 'log';
  readonly text: string;
  readonly packet?: Packet;
  readonly refusal?: ReceivedRefusal;
}

interface Waiter {
  readonly wanted: () => boolean;
  readonly resolve: () => void;
}

/** A transport on a loopback port that records all events. */
export class TransportNode {
  readonly events: Happening[] = [];
  readonly nodeId: number;
  #transport: Transport | undefined;
  #waiters: Waiter[] = [];

  private constructor(nodeId: number) {
    this.nodeId = nodeId;
  }

  static async open(
    nodeId: number,
    changes: Partial<TransportOptions> = {},
    hello: Partial<PeerHello> = {},
  ): Promise<TransportNode> {
    const node = new TransportNode(nodeId);
    node.#transport = await Transport.open({
      hello: () => helloOf(nodeId, hello),
      listen: { host: '127.0.0.1', port: 0 },
      secret,
      accept: () => undefined,
      onPacket: (from, packet) =>
        node.#note({ what: 'packet', text: `${from.nodeId} ${packet.kind}`, packet }),
      onFrameEnd: (from) => node.#note({ what: 'frame-end', text: `${from.nodeId}` }),
      onLink: (peer, state) => node.#note({ what: 'link', text: `${peer} ${state}` }),
      onIncoming: (from, state) =>
        node.#note({ what: 'incoming', text: `${from.nodeId} ${state}` }),
      onCrashed: (peer) => node.#note({ what: 'crashed', text: `${peer}` }),
      onWritable: (peer) => node.#note({ what: 'writable', text: `${peer}` }),
      onRefused: (peer, refusal) =>
        node.#note({ what: 'refused', text: `${peer} ${refusal.code}`, refusal }),
      log: (message, details, level = 'info') =>
        node.#note({ what: 'log', text: `${level} ${message} ${JSON.stringify(details)}` }),
      ...changes,
    });
    return node;
  }

  get transport(): Transport {
    if (this.#transport === undefined) throw new Error('the transport of the node is open');
    return this.#transport;
  }

  get address(): string {
    const { host, port } = this.transport.address;
    return `${host}:${port}`;
  }

  /** Returns the texts of all events of one kind, in order. */
  texts(what: Happening['what']): readonly string[] {
    return this.events.filter((happening) => happening.what === what).map(({ text }) => text);
  }

  packets(): readonly Packet[] {
    return this.events.flatMap(({ packet }) => (packet === undefined ? [] : [packet]));
  }

  refusals(): readonly ReceivedRefusal[] {
    return this.events.flatMap(({ refusal }) => (refusal === undefined ? [] : [refusal]));
  }

  /** Makes these nodes the only peers. */
  dial(...peers: readonly TransportNode[]): void {
    this.transport.setPeers(peers.map(({ nodeId, address }) => ({ nodeId, address })));
  }

  async until(wanted: () => boolean): Promise<void> {
    if (wanted()) return;
    await new Promise<void>((resolve) => this.#waiters.push({ wanted, resolve }));
  }

  async untilText(what: Happening['what'], text: string): Promise<void> {
    await this.until(() => this.texts(what).includes(text));
  }

  close(): Promise<void> {
    return this.transport.close();
  }

  #note(happening: Happening): void {
    this.events.push(happening);
    this.#waiters = this.#waiters.filter(({ wanted, resolve }) => {
      if (!wanted()) return true;
      resolve();
      return false;
    });
  }
}

export function helloOf(nodeId: number, changes: Partial<PeerHello> = {}): PeerHello {
  return {
    clusterId: '0123456789abcdef0123456789abcdef',
    nodeId,
    incarnation: 1,
    protocolVersions,
    partitionCount: 8,
    peers: [{ nodeId: 1, address: '127.0.0.1:17379' }],
    clientAddress: `127.0.0.1:${7000 + nodeId}`,
    ...changes,
  };
}

export function heartbeat(partition: number, readId: number): Packet {
  const term = termOf(7);
  const commitIndex = indexOf(1_000_000 + readId);
  return raftPacket(partition, { kind: 'heartbeat', term, commitIndex, readId });
}

export function append(partition: number, index: number, payload: Buffer): Packet {
  const term = termOf(7);
  const entry = { index: indexOf(index), term, timeMs: 5, kind: 'effects', payload } as const;
  return raftPacket(partition, {
    kind: 'append-entries',
    term,
    session: 1,
    previousIndex: indexOf(index - 1),
    previousTerm: term,
    entries: [entry],
    commitIndex: indexOf(1),
  });
}

function raftPacket(partition: number, message: Message): Packet {
  return { kind: 'raft', partition, from: replicaOf(1, 1), to: replicaOf(2, 1), message };
}

export function opaque(kind: OpaqueKind, text: string): Packet {
  return { kind, body: Buffer.from(text) };
}
