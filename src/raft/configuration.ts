import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { assert, FencepostError } from '../base/errors.ts';
import { checkVersion, configurationVersions } from '../base/versions.ts';
import {
  type Configuration,
  type Entry,
  type Index,
  NO_REPLICA,
  type ReplicaId,
  replicaIdOf,
} from './types.ts';

/** The configuration of a replica that doesn't know the members yet. */
export const noMembers: Configuration = Object.freeze({
  voters: Object.freeze([]),
  outgoing: Object.freeze([]),
  learners: Object.freeze([]),
});

/** Returns whether both the old and the new voters must agree (thesis 4.3). */
export function isJoint(configuration: Configuration): boolean {
  return configuration.outgoing.length > 0;
}

/** Returns whether `id` is one of the new or old voters. */
export function isVoterIn({ voters, outgoing }: Configuration, id: ReplicaId): boolean {
  return voters.includes(id) || outgoing.includes(id);
}

export function isOnlyVoterIn({ voters, outgoing }: Configuration, id: ReplicaId): boolean {
  return voters.length === 1 && voters[0] === id && outgoing.length === 0;
}

/** Returns all members except `self`, ordered by replica id. Messages are sent in this order. */
export function peersOf(configuration: Configuration, self: ReplicaId): readonly ReplicaId[] {
  const { voters, outgoing, learners } = configuration;
  const ids = new Set([...voters, ...outgoing, ...learners]);
  ids.delete(self);
  return [...ids].sort((left, right) => left - right);
}

/** Returns why a configuration is invalid, or undefined if it is valid. */
export function findConfigurationError(configuration: Configuration): string | undefined {
  const { voters, outgoing, learners } = configuration;
  const members = [...voters, ...learners];
  if (voters.length === 0 && members.length + outgoing.length > 0) return 'it has no voters';
  if (new Set(members).size < members.length) return 'a member is listed twice';
  if (new Set(outgoing).size < outgoing.length) return 'an outgoing voter is listed twice';
  return [...members, ...outgoing].includes(NO_REPLICA) ? 'a member has the id 0' : undefined;
}

/** @throws AssertionError if the configuration is invalid */
export function checkConfiguration(configuration: Configuration): void {
  const error = findConfigurationError(configuration);
  assert(error === undefined, `invalid configuration: ${error}`);
}

interface Change {
  readonly index: Index;
  readonly configuration: Configuration;
}

/**
 * The configurations in the log. "A server always uses the latest configuration in its log,
 * regardless of whether the entry is committed" (thesis 4.1). So truncating a configuration entry
 * restores the previous configuration.
 */
export class ConfigurationHistory {
  /** In log order. The first one applies at the base of the log. */
  #changes: Change[];

  constructor(base: Change, entries: readonly Entry[]) {
    checkConfiguration(base.configuration);
    this.#changes = [base];
    for (const entry of entries) this.maybeAppend(entry);
  }

  get latest(): Configuration {
    return this.#latestChange.configuration;
  }

  /** The index of the latest configuration's entry, or the base of the log. */
  get latestIndex(): Index {
    return this.#latestChange.index;
  }

  /** Returns the configuration as of `index`. */
  at(index: Index): Configuration {
    const change = this.#changes.findLast((one) => one.index <= index) ?? this.#changes[0];
    assert(change !== undefined, 'the base of the log has a configuration');
    return change.configuration;
  }

  /** Returns the configuration as of `index` and all later ones. */
  from(index: Index): readonly Configuration[] {
    const first = this.at(index);
    const later = this.#changes.filter((one) => one.index > index);
    return [first, ...later.map((one) => one.configuration)];
  }

  /** Records the configuration if the entry contains one. It takes effect immediately. */
  maybeAppend(entry: Entry): void {
    if (entry.kind !== 'configuration') return;
    assert(entry.index > this.latestIndex, 'configurations are appended in order');
    const configuration = decodeConfiguration(entry.payload);
    checkConfiguration(configuration);
    this.#changes.push({ index: entry.index, configuration });
  }

  /** Drops the configurations from `index` on, because the log was truncated there. */
  truncateFrom(index: Index): void {
    this.#changes = this.#changes.filter((one, at) => at === 0 || one.index < index);
  }

  /** Moves the base to `index`, because the log was compacted. */
  compact(index: Index): void {
    const configuration = this.at(index);
    const later = this.#changes.filter((one) => one.index > index);
    this.#changes = [{ index, configuration }, ...later];
  }

  /** Starts over from an installed snapshot. */
  restart(base: Change): void {
    checkConfiguration(base.configuration);
    this.#changes = [base];
  }

  get #latestChange(): Change {
    const change = this.#changes.at(-1);
    assert(change !== undefined, 'the base of the log has a configuration');
    return change;
  }
}

/** The maximum number of replicas in one list, far more than any group has. */
const memberCountMax = 256;

/**
 * Encodes a configuration for log entries and checkpoints: the version, then voters, outgoing
 * voters and learners, each as a count followed by the replica ids.
 */
export function encodeConfiguration(configuration: Configuration): Buffer {
  const writer = new ByteWriter(64);
  writer.u8(configurationVersions.current);
  for (const ids of [configuration.voters, configuration.outgoing, configuration.learners]) {
    writer.varint(ids.length);
    for (const id of ids) writer.varint(id);
  }
  return writer.take();
}

/** @throws FencepostError `DATA_FORMAT`, or `DATA_DAMAGED` if the bytes are malformed */
export function decodeConfiguration(bytes: Buffer): Configuration {
  const reader = new ByteReader(bytes);
  checkVersion("a partition's member list", reader.u8(), configurationVersions);
  const voters = readIds(reader);
  const outgoing = readIds(reader);
  const learners = readIds(reader);
  if (!reader.done) throw damaged('trailing bytes');
  return { voters, outgoing, learners };
}

function readIds(reader: ByteReader): readonly ReplicaId[] {
  const count = reader.varint();
  if (count > memberCountMax) throw damaged(`${count} members`);
  const ids: ReplicaId[] = [];
  for (let at = 0; at < count; at += 1) ids.push(replicaIdOf(reader.varint()));
  return ids;
}

function damaged(reason: string): FencepostError {
  return new FencepostError('DATA_DAMAGED', `invalid configuration: ${reason}`);
}
