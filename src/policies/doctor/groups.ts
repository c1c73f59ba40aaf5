import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { type Finding, findingKinds, isSerious, patternOf } from './finding.ts';

/** Findings of the same kind, user, pattern of client names and key pattern. */
export interface Group {
  readonly count: number;
  readonly overlapCount: number;
  readonly guardedCount: number;
  readonly firstMs: number;
  readonly lastMs: number;
  readonly worst: Finding;
  /** Whether its findings have several client names, and several hosts. */
  readonly hasNames?: boolean;
  readonly hasHosts?: boolean;
}

/** The first keys of a group are counted separately, because a user may read only some of them. */
interface StoredGroup {
  /** See `sourceOf`. */
  readonly source: ByteString;
  total: Group;
  readonly byKey: Map<ByteString, Group>;
  keyBytes: number;
}

/** The findings of one partition, in bounded memory. */
export class Groups {
  /** The number of findings in the groups that had to make room for others. */
  omittedCount = 0;
  readonly #countMax: number;
  /** The least recently changed group comes first. */
  readonly #groups = new Map<ByteString, StoredGroup>();

  constructor(countMax: number) {
    this.#countMax = countMax;
  }

  add(finding: Finding): void {
    const { key, atMs } = finding;
    const added: Group = {
      count: finding.isRepeated ? 0 : 1,
      overlapCount: Number(finding.isOverlap),
      guardedCount: Number(finding.isGuarded && !finding.isRepeated),
      firstMs: atMs,
      lastMs: atMs,
      worst: finding,
    };
    const id = idOfGroup(finding);
    const known = this.#groups.get(id);
    const first = { ...added, count: 1 };
    const source = sourceOf(finding);
    const stored = known ?? {
      source,
      total: first,
      byKey: new Map<ByteString, Group>(),
      keyBytes: 0,
    };
    if (known !== undefined) known.total = sumOf(known.total, added);
    const ofKey = stored.byKey.get(key);
    if (ofKey !== undefined) {
      stored.byKey.set(key, sumOf(ofKey, added));
    } else if (stored.keyBytes < limits.findingKeyBytesMax) {
      stored.byKey.set(key, first);
      stored.keyBytes += key.length + finding.message.length + findingBytes;
    }
    this.#groups.delete(id);
    this.#groups.set(id, stored);
    if (this.#groups.size > this.#countMax) this.#evict();
  }

  /** Returns the groups, without the findings of keys that the user may not read. */
  list(mayRead: (key: ByteString) => boolean): readonly Group[] {
    return [...this.#groups.values()].flatMap(({ total, byKey }) => {
      const readable = [...byKey.values()].filter(({ worst }) => mayRead(worst.key));
      const { key } = total.worst;
      if (readable.length === byKey.size && mayRead(key) && mayRead(patternOf(key))) return [total];
      return readable.length === 0 ? [] : [readable.reduce(sumOf)];
    });
  }

  /** Returns the findings about one key, whichever lease it had at the time. */
  about({ db, key }: Pick<Finding, 'db' | 'key'>): readonly Group[] {
    const groups = [...this.#groups.values()].flatMap(({ byKey }) => byKey.get(key) ?? []);
    return groups.filter(({ worst }) => worst.db === db);
  }

  /**
   * Evicts one of the least serious groups: of the program that has the most, so that one bug can't
   * displace another, and if possible the oldest one that hasn't recurred.
   */
  #evict(): void {
    const counts = new Map<ByteString, number>();
    for (const { source } of this.#groups.values())
      counts.set(source, (counts.get(source) ?? 0) + 1);
    let least: { id: ByteString; count: number; weight: number } | undefined;
    for (const [id, { source, total }] of this.#groups) {
      const place = (rankOf(total.worst) + 1) * (this.#countMax + 2) - (counts.get(source) ?? 0);
      const weight = 2 * place + Number(total.count > 1);
      if (least === undefined || weight < least.weight) least = { id, count: total.count, weight };
    }
    this.#groups.delete(least?.id ?? '');
    this.omittedCount += least?.count ?? 0;
  }
}

/** Adds up the groups of several partitions, and sorts them with the most serious one first. */
export function mergeGroups(groups: readonly Group[]): readonly Group[] {
  const merged = new Map<ByteString, Group>();
  for (const group of groups) {
    const id = idOfGroup(group.worst);
    const known = merged.get(id);
    merged.set(id, known === undefined ? group : sumOf(known, group));
  }
  return [...merged.values()].sort(
    (one, other) => rankOf(other.worst) - rankOf(one.worst) || other.count - one.count,
  );
}

/** Estimated memory use of a finding, excluding its key and its message. */
const findingBytes = 360;

function idOfGroup(finding: Finding): ByteString {
  return `${sourceOf(finding)} ${patternOf(finding.key)}`;
}

/** The processes of a program have different hosts, and IDs in their names. No name has a space. */
function sourceOf({ kind, client }: Finding): ByteString {
  return `${kind} ${client.user} ${patternOf(client.name)}`;
}

function sumOf(one: Group, other: Group): Group {
  const order = rankOf(one.worst) - rankOf(other.worst) || one.worst.lateMs - other.worst.lateMs;
  return {
    count: one.count + other.count,
    overlapCount: one.overlapCount + other.overlapCount,
    guardedCount: one.guardedCount + other.guardedCount,
    firstMs: Math.min(one.firstMs, other.firstMs),
    lastMs: Math.max(one.lastMs, other.lastMs),
    worst: order > 0 ? one.worst : other.worst,
    hasNames: one.hasNames || other.hasNames || one.worst.client.name !== other.worst.client.name,
    hasHosts: one.hasHosts || other.hasHosts || one.worst.client.host !== other.worst.client.host,
  };
}

function rankOf(finding: Finding): number {
  return (isSerious(finding) ? findingKinds.length : 0) - findingKinds.indexOf(finding.kind);
}
