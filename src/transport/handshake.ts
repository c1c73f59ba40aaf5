import { createHmac, timingSafeEqual } from 'node:crypto';
import { splitAddress } from '../base/address.ts';
import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { assert, FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { describeVersions, type VersionRange } from '../base/versions.ts';

/*
 * The handshake at the start of a link between the dialler D and the acceptor A:
 *
 *   D -> A  greeting   magic, protocol versions, nonce of D
 *   A -> D  greeting   magic, protocol versions, nonce of A
 *   D -> A  hello      hello of D and its proof
 *   A -> D  hello      hello of A and its proof; from now on both may send packets
 *
 * A can send a refusal instead of its greeting or hello. A proof is an HMAC-SHA-256, keyed with the
 * cluster secret, of the direction, both greetings, both hellos and the refusal, if there is one.
 * D's proof can't cover A's hello, which A sends only to nodes that know the secret. A replayed
 * handshake fails because the other side's nonce is new. A reflected one fails because its proof is
 * for the other direction. With TLS, the proofs also cover keying material of the connection (RFC
 * 9266), so an attacker between the nodes can't relay them, not even with a valid certificate.
 *
 * Later versions may append fields to any frame. Older ones ignore them, but the proofs cover them.
 */

/** Refusal codes of the transport. `src/node` adds its own. */
export const refusalCodes = {
  protocolVersion: 'protocol-version',
  secret: 'secret',
  otherNode: 'other-node',
  nodeIdInUse: 'node-id-in-use',
  tooManyPeers: 'too-many-peers',
} as const;

export interface PeerAddress {
  readonly nodeId: number;
  /** `host:port` of the peer port, with an IPv6 host in brackets. */
  readonly address: string;
}

/** The information that a node sends about itself when a link starts. */
export interface PeerHello {
  /** 32 hexadecimal digits; '' for a node that has never belonged to a cluster. */
  readonly clusterId: string;
  readonly nodeId: number;
  readonly incarnation: number;
  readonly protocolVersions: VersionRange;
  readonly partitionCount: number;
  readonly peers: readonly PeerAddress[];
  /** `host:port` that the node announces to clients. */
  readonly clientAddress: string;
  /** The port for clients that use TLS, if it isn't the one in `clientAddress`. */
  readonly clientTlsPort?: number | undefined;
  /** The port for Redlock libraries, if the node has one. */
  readonly redlockPort?: number | undefined;
  /** Absent if the node is already a member of a cluster. */
  readonly waiting?: WaitingState;
}

/** The state of a node that has no data yet, and waits for a cluster. */
export interface WaitingState {
  /** Identifies this attempt to get an incarnation: 32 hexadecimal digits. */
  readonly claim: string;
  /** Whether the node may take part in a new cluster. */
  readonly mayFound: boolean;
  /** The id of the new cluster that the node has stored; '' for none. */
  readonly founding: string;
  /** Set if a new cluster was requested. Its tokens must be above this one. */
  readonly tokensAbove: number | undefined;
  /** Whether that cluster replaces a lost one. */
  readonly startsOver?: boolean;
}

export interface HandshakeOptions {
  /** The cluster secret; empty if the cluster has none. */
  readonly secret: Buffer;
  /** Returns the keying material of the TLS connection. Absent without TLS. */
  readonly keyingMaterial?: (() => Buffer) | undefined;
  /** An acceptor calls it again when it answers, because the hello may have changed by then. */
  readonly hello: () => PeerHello;
  /** A random id of this process. It distinguishes two processes that use the same node id. */
  readonly instance: string;
  /** 32 random bytes, never used before. */
  readonly nonce: Buffer;
  /** The node that the dialler expects at the address. */
  readonly expectedNodeId?: number;
}

export interface AcceptorOptions extends HandshakeOptions {
  /** Further secrets that peers may use, while the secret is being replaced. */
  readonly otherSecrets?: readonly Buffer[];
  /** Refuses a peer of a replaced cluster, whatever the node ids are. It precedes `check`. */
  readonly checkCluster?:
    | ((hello: PeerHello, dialledId: number) => Refusal | undefined)
    | undefined;
  /** Decides whether a peer that knows the secret may establish a link. */
  check(peer: Peer): Refusal | undefined;
}

export interface Peer {
  readonly hello: PeerHello;
  readonly instance: string;
}

/** The result of processing a received frame. If `send` is set, it must be sent first. */
export type HandshakeStep =
  | { readonly kind: 'answer'; readonly send: Buffer }
  | { readonly kind: 'done'; readonly send: Buffer | undefined; readonly peer: Peer }
  | {
      readonly kind: 'refused';
      readonly send: Buffer | undefined;
      readonly refusal: ReceivedRefusal;
    }
  /** The frame is not part of a handshake. The connection must be closed without a reply. */
  | { readonly kind: 'invalid'; readonly text: string };

export const nonceBytes = 32;

const nothing = Buffer.alloc(0);

/** The side that opened the connection. */
export class DiallerHandshake {
  readonly #options: HandshakeOptions;
  readonly #greeting: Buffer;
  readonly #hello: Buffer;
  #peerGreeting: Buffer | undefined;

  constructor(options: HandshakeOptions) {
    this.#options = options;
    this.#greeting = encodeGreeting(options.hello().protocolVersions, options.nonce);
    this.#hello = encodeHello(options);
  }

  /** Returns the body of the first frame. */
  start(): Buffer {
    return this.#greeting;
  }

  /** @throws FencepostError `DATA_DAMAGED` or `PEER_PROTOCOL` */
  receive(body: Buffer): HandshakeStep {
    const frame = decodeFrame(body);
    if (frame.kind === 'refusal') return this.#receiveRefusal(frame);
    if (this.#peerGreeting === undefined) {
      return frame.kind === 'greeting' ? this.#receiveGreeting(frame) : outOfOrder(frame);
    }
    return frame.kind === 'hello' ? this.#receiveHello(frame) : outOfOrder(frame);
  }

  #receiveGreeting({ protocolVersions, bytes }: Greeting): HandshakeStep {
    const refusal = findVersionRefusal(this.#options.hello().protocolVersions, protocolVersions);
    if (refusal !== undefined) return refuse(refusal, undefined);
    if (bytes.equals(this.#greeting)) return invalid('the peer returned our own greeting');
    this.#peerGreeting = bytes;
    return { kind: 'answer', send: encodeHelloFrame(this.#hello, this.#prove('dialler', nothing)) };
  }

  #receiveHello({ hello, bytes, instance, proof }: HelloFrame): HandshakeStep {
    if (!isSameProof(proof, this.#prove('acceptor', bytes))) {
      return refuse(secretRefusal, undefined);
    }
    return { kind: 'done', send: undefined, peer: { hello, instance } };
  }

  #receiveRefusal({ refusal, bytes, proof }: RefusalFrame): HandshakeStep {
    const proven =
      this.#peerGreeting !== undefined && isSameProof(proof, this.#prove('refusal', bytes));
    return { kind: 'refused', send: undefined, refusal: { ...refusal, proven } };
  }

  #prove(purpose: ProofParts['purpose'], answer: Buffer): Buffer {
    return proofOf(this.#options.secret, {
      purpose,
      diallerGreeting: this.#greeting,
      acceptorGreeting: this.#peerGreeting ?? nothing,
      diallerHello: this.#hello,
      answer,
      keyingMaterial: this.#options.keyingMaterial?.(),
    });
  }
}

/**
 * The side that accepted the connection. It sends no information about the cluster before the
 * dialler has proven that it knows the secret.
 */
export class AcceptorHandshake {
  readonly #options: AcceptorOptions;
  readonly #greeting: Buffer;
  #peerGreeting: Buffer | undefined;

  constructor(options: AcceptorOptions) {
    this.#options = options;
    this.#greeting = encodeGreeting(options.hello().protocolVersions, options.nonce);
  }

  /** @throws FencepostError `DATA_DAMAGED` or `PEER_PROTOCOL` */
  receive(body: Buffer): HandshakeStep {
    const frame = decodeFrame(body);
    const peerGreeting = this.#peerGreeting;
    if (peerGreeting === undefined) {
      return frame.kind === 'greeting' ? this.#receiveGreeting(frame) : outOfOrder(frame);
    }
    return frame.kind === 'hello' ? this.#receiveHello(frame, peerGreeting) : outOfOrder(frame);
  }

  #receiveGreeting({ protocolVersions, bytes }: Greeting): HandshakeStep {
    const refusal = findVersionRefusal(this.#options.hello().protocolVersions, protocolVersions);
    if (refusal !== undefined) {
      return refuse(refusal, encodeRefusalFrame(encodeRefusal(refusal), nothing));
    }
    this.#peerGreeting = bytes;
    return { kind: 'answer', send: this.#greeting };
  }

  #receiveHello(frame: HelloFrame, diallerGreeting: Buffer): HandshakeStep {
    const known = {
      diallerGreeting,
      acceptorGreeting: this.#greeting,
      diallerHello: frame.bytes,
      keyingMaterial: this.#options.keyingMaterial?.(),
    };
    const secret = [this.#options.secret, ...(this.#options.otherSecrets ?? [])].find((each) =>
      isSameProof(frame.proof, proofOf(each, { purpose: 'dialler', ...known, answer: nothing })),
    );
    if (secret === undefined) {
      return refuse(secretRefusal, encodeRefusalFrame(encodeRefusal(secretRefusal), nothing));
    }
    const peer = { hello: frame.hello, instance: frame.instance };
    const refusal =
      this.#options.checkCluster?.(frame.hello, frame.to) ??
      this.#findMismatch(frame) ??
      this.#options.check(peer);
    if (refusal !== undefined) {
      const answer = encodeRefusal(refusal);
      const proof = proofOf(secret, { purpose: 'refusal', ...known, answer });
      return refuse(refusal, encodeRefusalFrame(answer, proof));
    }
    const answer = encodeHello({ ...this.#options, expectedNodeId: 0 });
    const proof = proofOf(secret, { purpose: 'acceptor', ...known, answer });
    return { kind: 'done', send: encodeHelloFrame(answer, proof), peer };
  }

  /** Refuses a dialler that expected another node here. `check` reports duplicate node ids. */
  #findMismatch({ hello, instance, to }: HelloFrame): Refusal | undefined {
    const { nodeId } = this.#options.hello();
    const isDuplicate = hello.nodeId === nodeId && instance !== this.#options.instance;
    if (to === 0 || to === nodeId || isDuplicate) return undefined;
    const text = `expected node ${to} at this address, found node ${nodeId}`;
    return { code: refusalCodes.otherNode, text };
  }
}

export interface PeerHost {
  readonly host: string;
  readonly port: number;
}

/**
 * Parses `host:port`, or `[host]:port` with an IPv6 address.
 *
 * @throws FencepostError `BAD_OPTION`
 */
export function parsePeerAddress(address: string): PeerHost {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+)):(\d{1,5})$/.exec(address);
  const host = match?.[1] ?? match?.[2];
  const port = Number(match?.[3]);
  if (host === undefined || port < 1 || port > 65_535) {
    throw new FencepostError('BAD_OPTION', `invalid peer address "${address}": expected host:port`);
  }
  return { host, port };
}

const secretRefusal: Refusal = {
  code: refusalCodes.secret,
  text: 'the two nodes have different cluster secrets',
};

function findVersionRefusal(ours: VersionRange, theirs: VersionRange): Refusal | undefined {
  if (theirs.current >= ours.oldest && theirs.oldest <= ours.current) return undefined;
  const text =
    `no common protocol version: this node supports ${describeVersions(ours)}, ` +
    `the other node ${describeVersions(theirs)}`;
  return { code: refusalCodes.protocolVersion, text };
}

function refuse(refusal: Refusal, send: Buffer | undefined): HandshakeStep {
  return { kind: 'refused', send, refusal: { ...refusal, proven: false } };
}

function outOfOrder({ kind }: Frame): HandshakeStep {
  return invalid(`unexpected ${kind} in a handshake`);
}

function invalid(text: string): HandshakeStep {
  return { kind: 'invalid', text };
}

export interface ProofParts {
  readonly purpose: 'dialler' | 'acceptor' | 'refusal';
  readonly diallerGreeting: Buffer;
  readonly acceptorGreeting: Buffer;
  readonly diallerHello: Buffer;
  /** The acceptor's hello or refusal; empty in the dialler's proof. */
  readonly answer: Buffer;
  readonly keyingMaterial?: Buffer | undefined;
}

/**
 * Prefixes each part with its length, so that different parts can't produce the same hash input.
 */
export function proofOf(secret: Buffer, parts: ProofParts): Buffer {
  const { diallerGreeting, acceptorGreeting, diallerHello, answer, keyingMaterial } = parts;
  const writer = new ByteWriter();
  writeText(writer, parts.purpose);
  for (const part of [diallerGreeting, acceptorGreeting, diallerHello, answer, keyingMaterial]) {
    if (part === undefined) continue;
    writer.varint(part.length);
    writer.bytes(part);
  }
  return createHmac('sha256', secret).update(writer.take()).digest();
}

/** Compares in constant time. */
export function isSameProof(left: Buffer, right: Buffer): boolean {
  return left.length === right.length && timingSafeEqual(left, right);
}

const proofBytes = 32;

const magic = Buffer.from('FENCEPOST-PEER', 'latin1');

const frameCodes = { greeting: 1, hello: 2, refusal: 3 } as const;

type Frame = Greeting | HelloFrame | RefusalFrame;

interface Greeting {
  readonly kind: 'greeting';
  readonly protocolVersions: VersionRange;
  /** The whole frame. */
  readonly bytes: Buffer;
}

interface HelloFrame {
  readonly kind: 'hello';
  readonly hello: PeerHello;
  readonly instance: string;
  /** The node that the dialler expects; 0 if the acceptor sent this. */
  readonly to: number;
  /** The bytes that the proof covers. */
  readonly bytes: Buffer;
  readonly proof: Buffer;
}

interface RefusalFrame {
  readonly kind: 'refusal';
  readonly refusal: Refusal;
  /** The bytes that the proof covers. */
  readonly bytes: Buffer;
  /** Empty if the peer hasn't proven that it knows the secret. */
  readonly proof: Buffer;
}

export function encodeGreeting({ oldest, current }: VersionRange, nonce: Buffer): Buffer {
  const writer = new ByteWriter(128);
  writer.u8(frameCodes.greeting);
  writer.bytes(magic);
  writer.varint(oldest);
  writer.varint(current);
  writer.bytes(nonce);
  return writer.take();
}

function encodeHelloFrame(hello: Buffer, proof: Buffer): Buffer {
  return Buffer.concat([Buffer.of(frameCodes.hello), proof, hello]);
}

/** @param proof the proof for `refusal`, or an empty buffer */
export function encodeRefusalFrame(refusal: Buffer, proof: Buffer): Buffer {
  return Buffer.concat([Buffer.of(frameCodes.refusal, proof.length), proof, refusal]);
}

/** @throws FencepostError `DATA_DAMAGED` or `PEER_PROTOCOL` */
function decodeFrame(body: Buffer): Frame {
  const reader = new ByteReader(body);
  switch (reader.u8()) {
    case frameCodes.greeting: {
      if (!reader.bytes(magic.length).equals(magic)) throw violation('greeting without the magic');
      const protocolVersions = readVersions(reader);
      reader.bytes(nonceBytes);
      return { kind: 'greeting', protocolVersions, bytes: body };
    }
    case frameCodes.hello: {
      const proof = reader.bytes(proofBytes);
      const bytes = body.subarray(reader.offset);
      const hello = readHello(reader);
      const instance = readText(reader);
      const to = reader.varint();
      return {
        kind: 'hello',
        hello: { ...hello, ...readPorts(reader) },
        instance,
        to,
        bytes,
        proof,
      };
    }
    case frameCodes.refusal: {
      const proof = reader.bytes(reader.u8());
      const bytes = body.subarray(reader.offset);
      return { kind: 'refusal', refusal: readRefusal(reader), bytes, proof };
    }
    default:
      throw violation('not a handshake');
  }
}

export function encodeRefusal(refusal: Refusal): Buffer {
  const writer = new ByteWriter(512);
  writeText(writer, refusal.code);
  writeText(writer, refusal.text);
  const { usedIncarnation, isFromSuccessor } = refusal;
  if (usedIncarnation !== undefined || isFromSuccessor) writer.varint(usedIncarnation ?? 0);
  if (isFromSuccessor) writer.u8(1);
  return writer.take();
}

function readRefusal(reader: ByteReader): Refusal {
  const refusal = { code: readText(reader), text: readText(reader) };
  if (reader.done) return refusal;
  const usedIncarnation = reader.varint();
  const isFromSuccessor = !reader.done && reader.u8() === 1;
  return isFromSuccessor ? { ...refusal, isFromSuccessor } : { ...refusal, usedIncarnation };
}

function encodeHello(options: HandshakeOptions): Buffer {
  const { instance, expectedNodeId: to = 0 } = options;
  const hello = options.hello();
  assert(hello.peers.length <= limits.peerCountMax, 'a hello lists at most `peerCountMax` peers');
  const writer = new ByteWriter(512);
  writeText(writer, hello.clusterId);
  writer.varint(hello.nodeId);
  writer.varint(hello.incarnation);
  writer.varint(hello.protocolVersions.oldest);
  writer.varint(hello.protocolVersions.current);
  writer.varint(hello.partitionCount);
  writer.varint(hello.peers.length);
  for (const { nodeId, address } of hello.peers) {
    writer.varint(nodeId);
    writeText(writer, address);
  }
  writeText(writer, hello.clientAddress);
  writer.u8(hello.waiting === undefined ? 0 : 1);
  if (hello.waiting !== undefined) writeWaitingState(writer, hello.waiting);
  writeText(writer, instance);
  writer.varint(to);
  writePorts(writer, hello);
  return writer.take();
}

/** The first number is the TLS port, or the client port if there is none. */
function writePorts(writer: ByteWriter, hello: PeerHello): void {
  const { clientAddress, clientTlsPort, redlockPort } = hello;
  if (clientTlsPort === undefined && redlockPort === undefined) return;
  writer.varint(clientTlsPort ?? splitAddress(clientAddress).port);
  if (redlockPort !== undefined) writer.varint(redlockPort);
}

function readPorts(reader: ByteReader): Pick<PeerHello, 'clientTlsPort' | 'redlockPort'> {
  if (reader.done) return {};
  const clientTlsPort = reader.varint();
  return reader.done ? { clientTlsPort } : { clientTlsPort, redlockPort: reader.varint() };
}

/** @throws FencepostError `DATA_DAMAGED` or `PEER_PROTOCOL` */
function readHello(reader: ByteReader): PeerHello {
  const clusterId = readText(reader);
  const nodeId = reader.varint();
  const incarnation = reader.varint();
  // Larger numbers don't fit into a replica id, so two nodes could get the same one.
  if (nodeId >= 2 ** 32 || incarnation > limits.incarnationMax) {
    throw violation(`hello with node id ${nodeId} and incarnation ${incarnation}`);
  }
  const hello = {
    clusterId,
    nodeId,
    incarnation,
    protocolVersions: readVersions(reader),
    partitionCount: reader.varint(),
    peers: readPeers(reader),
    clientAddress: readText(reader),
  };
  return reader.u8() === 1 ? { ...hello, waiting: readWaitingState(reader) } : hello;
}

/** A node that doesn't know `startOver` takes it for `none`, and so creates no cluster for it. */
const requestCodes = { none: 0, create: 1, startOver: 2 } as const;

function writeWaitingState(writer: ByteWriter, state: WaitingState): void {
  writeText(writer, state.claim);
  writer.u8(state.mayFound ? 1 : 0);
  writeText(writer, state.founding);
  const request = state.startsOver === true ? requestCodes.startOver : requestCodes.create;
  writer.u8(state.tokensAbove === undefined ? requestCodes.none : request);
  writer.varint(state.tokensAbove ?? 0);
}

function readWaitingState(reader: ByteReader): WaitingState {
  const claim = readText(reader);
  const mayFound = reader.u8() === 1;
  const founding = readText(reader);
  const request = reader.u8();
  const tokensAbove = reader.varint();
  const state = { claim, mayFound, founding, tokensAbove };
  if (request === requestCodes.startOver) return { ...state, startsOver: true };
  return request === requestCodes.create ? state : { ...state, tokensAbove: undefined };
}

function readVersions(reader: ByteReader): VersionRange {
  return { oldest: reader.varint(), current: reader.varint() };
}

function readPeers(reader: ByteReader): readonly PeerAddress[] {
  const count = reader.varint();
  if (count > limits.peerCountMax) throw violation(`hello with ${count} peers`);
  const peers: PeerAddress[] = [];
  for (let at = 0; at < count; at += 1) {
    peers.push({ nodeId: reader.varint(), address: readText(reader) });
  }
  return peers;
}

function writeText(writer: ByteWriter, text: string): void {
  const bytes = Buffer.from(text, 'utf8');
  writer.varint(bytes.length);
  writer.bytes(bytes);
}

function readText(reader: ByteReader): string {
  return reader.bytes(reader.varint()).toString('utf8');
}

function violation(text: string): FencepostError {
  return new FencepostError('PEER_PROTOCOL', text);
}

/** Why a node refuses a link. `code` is for programs, `text` for people. */
export interface Refusal {
  readonly code: string;
  readonly text: string;
  /** Set if the peer's incarnation was already used: the highest incarnation used so far. */
  readonly usedIncarnation?: number;
  /** Set if the refusing node's cluster has replaced the peer's. */
  readonly isFromSuccessor?: true;
  /** Whether the peer's next attempts are expected to succeed. Not sent to the peer. */
  readonly isTemporary?: boolean;
}

/**
 * Why a link to a peer failed. `proven` is true if the peer authenticated the refusal. An attacker
 * can forge an unproven refusal, so log it but don't act on it. Refusals by this node are never
 * proven.
 */
export interface ReceivedRefusal extends Refusal {
  readonly proven: boolean;
}
