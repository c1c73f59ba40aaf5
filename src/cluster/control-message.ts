import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { assertNever, FencepostError } from '../base/errors.ts';
import type { LogEnd } from './acceptance.ts';
import { type HealthReport, readHealthReport, writeHealthReport } from './health-report.ts';
import type { LeftOutNotice } from './left-out.ts';
import type { MemberMemory } from './member-memory.ts';
import { type Claim, isClaim } from './member-record.ts';
import type { SettingsReport, SettingValues } from './member-settings.ts';
import type { ClockProbe, ClockReading, ClockStamp } from './peer-clocks.ts';
import type { PeerAnswer, PeerQuestion } from './peer-questions.ts';
import type { SettingsProposal } from './setting-changes.ts';

/**
 * The messages that nodes send to manage the cluster. All are idempotent, so they may be repeated.
 */
export type ControlMessage =
  /** To the leader of partition 0: add a member or change its record. */
  | {
      readonly kind: 'member';
      readonly nodeId: number;
      readonly role: 'learner' | 'voter' | 'removed';
      /** Empty to keep the recorded address. */
      readonly address: string;
    }
  /** To the leader of partition 0: assign an incarnation to a node without data. */
  | ({ readonly kind: 'claim' } & Claim)
  /** To the leader of partition 0: record the `maxmemory` of a member. */
  | ({ readonly kind: 'maxmemory' } & MemberMemory)
  /** To every node: the sender's shared settings and master names. */
  | ({ readonly kind: 'settings' } & SettingsReport)
  /** To the leader of partition 0: record the changes of CONFIG SET. */
  | ({ readonly kind: 'settings-proposal' } & SettingsProposal)
  /** To every node: a question about its connections. And the answer. */
  | ({ readonly kind: 'question' } & PeerQuestion)
  | ({ readonly kind: 'answer' } & PeerAnswer)
  /** To every node: a request for its clocks. And the answer. */
  | ({ readonly kind: 'clock-probe' } & ClockProbe)
  | ({ readonly kind: 'clock-reading' } & ClockReading)
  /** To a node that is back: a reply has ignored its subscribers. */
  | ({ readonly kind: 'left-out' } & LeftOutNotice)
  /** To every node: the sender's logs, by partition; see `Acceptance` and `Copies`. */
  | { readonly kind: 'logs'; readonly nodeId: number; readonly ends: readonly LogEnd[] }
  /** To every node: the sender's health. */
  | { readonly kind: 'health'; readonly nodeId: number; readonly report: HealthReport }
  /** To every node: how long the sender's oldest request has waited; see `Horizon`. */
  | { readonly kind: 'delay'; readonly nodeId: number; readonly delayMs: number }
  /** To a node that has reported that it has diverged: give up the data of this incarnation. */
  | { readonly kind: 'replace'; readonly nodeId: number; readonly incarnation: number }
  /** To every node: transfer leadership of the partition to node `nodeId`, and keep it there. */
  | { readonly kind: 'transfer'; readonly partition: number; readonly nodeId: number };

const kindCodes = {
  member: 1,
  transfer: 2,
  claim: 3,
  maxmemory: 4,
  settings: 8,
  health: 5,
  delay: 6,
  logs: 7,
  'settings-proposal': 9,
  question: 10,
  answer: 11,
  'left-out': 12,
  'clock-probe': 13,
  'clock-reading': 14,
  replace: 15,
} as const;

/** Every release of this protocol version takes any role above 0 for a voter. */
const VOTER_WITH_LOSS = 2;

const topics: readonly PeerQuestion['topic'][] = ['subscribers', 'connections'];

const roles = ['learner', 'voter', 'removed'] as const;

export function encodeControl(message: ControlMessage): Buffer {
  const writer = new ByteWriter(64);
  writer.u8(kindCodes[message.kind]);
  writer.varint(message.nodeId);
  switch (message.kind) {
    case 'transfer':
      writer.varint(message.partition);
      break;
    case 'claim':
      writer.varint(message.incarnation);
      writer.string(message.claim);
      break;
    case 'replace':
      writer.varint(message.incarnation);
      break;
    case 'maxmemory':
      writer.varint(message.bytesMax);
      break;
    case 'settings':
      writeSettings(writer, message);
      break;
    case 'settings-proposal':
      writer.string(message.processId);
      writer.varint(message.number);
      for (const { name, value, replaces } of message.changes) {
        for (const text of [name, value, replaces]) writer.string(text);
      }
      break;
    case 'question':
      writer.varint(message.questionId);
      writer.u8(topics.indexOf(message.topic));
      for (const text of message.args) writer.string(text);
      break;
    case 'answer':
      writer.varint(message.questionId);
      for (const number of message.numbers) writer.varint(number);
      break;
    case 'left-out':
      writer.varint(message.ageMs);
      for (const channel of message.channels) writer.string(channel);
      break;
    case 'clock-probe':
      writer.varint(message.probedAtMs);
      writeStamps(writer, [message.probed]);
      break;
    case 'clock-reading':
      writer.varint(message.probedAtMs);
      writer.varint(message.wallMs);
      writeStamps(writer, [message.probed, message.answered]);
      break;
    case 'delay':
      writer.varint(message.delayMs);
      break;
    case 'logs':
      for (const end of message.ends) writeLogEnd(writer, end);
      break;
    case 'health':
      writeHealthReport(writer, message.report);
      break;
    case 'member':
      writer.u8(roles.indexOf(message.role));
      writer.string(message.address);
      break;
    default:
      assertNever(message);
  }
  return writer.take();
}

/** @throws FencepostError `DATA_DAMAGED` or `DATA_FORMAT` */
export function decodeControl(body: Buffer): ControlMessage {
  const reader = new ByteReader(body);
  const code = reader.u8();
  const nodeId = reader.varint();
  if (code === kindCodes.transfer) return { kind: 'transfer', nodeId, partition: reader.varint() };
  if (code === kindCodes.replace) return { kind: 'replace', nodeId, incarnation: reader.varint() };
  if (code === kindCodes.delay) return { kind: 'delay', nodeId, delayMs: reader.varint() };
  if (code === kindCodes['left-out']) {
    const ageMs = reader.varint();
    return { kind: 'left-out', nodeId, ageMs, channels: readRest(reader, () => reader.string()) };
  }
  if (code === kindCodes.health)
    return { kind: 'health', nodeId, report: readHealthReport(reader) };
  if (code === kindCodes.logs) {
    return { kind: 'logs', nodeId, ends: readRest(reader, () => readLogEnd(reader)) };
  }
  if (code === kindCodes.claim) {
    const incarnation = reader.varint();
    const claim = reader.string();
    if (!isClaim(claim)) throw new FencepostError('DATA_FORMAT', 'malformed claim');
    return { kind: 'claim', nodeId, incarnation, claim };
  }
  if (code === kindCodes.settings) {
    return { kind: 'settings', nodeId, ...readSettings(reader) };
  }
  if (code === kindCodes['settings-proposal']) {
    const [processId, number] = [reader.string(), reader.varint()];
    const changes = readRest(reader, () => {
      return { name: reader.string(), value: reader.string(), replaces: reader.string() };
    });
    return { kind: 'settings-proposal', nodeId, processId, number, changes };
  }
  if (code === kindCodes.question) {
    const [questionId, topic] = [reader.varint(), topics[reader.u8()]];
    if (topic === undefined) throw new FencepostError('DATA_FORMAT', 'unknown topic');
    const args = readRest(reader, () => reader.string());
    return { kind: 'question', nodeId, questionId, topic, args };
  }
  if (code === kindCodes.answer) {
    const questionId = reader.varint();
    return { kind: 'answer', nodeId, questionId, numbers: readRest(reader, () => reader.varint()) };
  }
  if (code === kindCodes['clock-probe']) {
    return { kind: 'clock-probe', nodeId, probedAtMs: reader.varint(), ...readStamps(reader) };
  }
  if (code === kindCodes['clock-reading']) {
    const [probedAtMs, wallMs] = [reader.varint(), reader.varint()];
    return { kind: 'clock-reading', nodeId, probedAtMs, wallMs, ...readStamps(reader) };
  }
  if (code === kindCodes.maxmemory) {
    return { kind: 'maxmemory', nodeId, bytesMax: reader.varint() };
  }
  const role = roles[reader.u8()];
  if (code !== kindCodes.member || role === undefined) {
    throw new FencepostError('DATA_FORMAT', `unknown control message type ${code}`);
  }
  return { kind: 'member', nodeId, role, address: reader.string() };
}

function readRest<Item>(reader: ByteReader, readItem: () => Item): readonly Item[] {
  const items: Item[] = [];
  while (!reader.done) items.push(readItem());
  return items;
}

function writeStamps(writer: ByteWriter, stamps: readonly (ClockStamp | undefined)[]): void {
  for (const stamp of stamps) {
    if (stamp === undefined) return;
    writer.string(stamp.origin);
    writer.varint(stamp.monotonicMs);
  }
}

function readStamps(reader: ByteReader): Pick<ClockReading, 'probed' | 'answered'> {
  const [probed, answered] = readRest(reader, () => {
    return { origin: reader.string(), monotonicMs: reader.varint() };
  });
  return { ...(probed && { probed }), ...(answered && { answered }) };
}

function writeLogEnd(
  writer: ByteWriter,
  { lastTerm, lastIndex, isVoter, copyToken, hasLostLeases }: LogEnd,
): void {
  writer.varint(lastTerm);
  writer.varint(lastIndex);
  writer.u8(hasLostLeases === true ? VOTER_WITH_LOSS : Number(isVoter));
  writer.varint(copyToken);
}

function readLogEnd(reader: ByteReader): LogEnd {
  const [lastTerm, lastIndex, role] = [reader.varint(), reader.varint(), reader.u8()];
  const loss = role === VOTER_WITH_LOSS && { hasLostLeases: true };
  return { lastTerm, lastIndex, isVoter: role > 0, copyToken: reader.varint(), ...loss };
}

function writeSettings(writer: ByteWriter, { values, masterNames }: SettingsReport): void {
  writeValues(writer, values);
  // Protocol 16 has a second list, which is always empty.
  writer.varint(0);
  if (masterNames === undefined) return;
  writer.varint(masterNames.client.length);
  for (const { name, sequence } of [...masterNames.client, ...masterNames.sentinel]) {
    writer.string(name);
    writer.varint(sequence);
  }
}

function readSettings(reader: ByteReader): Omit<SettingsReport, 'nodeId'> {
  const values = readValues(reader);
  // Skips the second list.
  readValues(reader);
  if (reader.done) return { values };
  const count = reader.varint();
  const names = readRest(reader, () => ({ name: reader.string(), sequence: reader.varint() }));
  return { values, masterNames: { client: names.slice(0, count), sentinel: names.slice(count) } };
}

function writeValues(writer: ByteWriter, values: SettingValues): void {
  writer.varint(values.size);
  for (const text of [...values].flat()) writer.string(text);
}

function readValues(reader: ByteReader): SettingValues {
  const values = new Map<string, string>();
  for (let left = reader.varint(); left > 0; left -= 1)
    values.set(reader.string(), reader.string());
  return values;
}
