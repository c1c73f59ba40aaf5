import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import type { AdminRequest } from '../commands/server/cluster-view.ts';
import type { CommittedState } from '../keyspace/committed-state.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { NEVER } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
import { OK, type Reply, simple } from '../resp/reply.ts';
import type { ControlMessage } from './control-message.ts';
import type { Health } from './health.ts';
import type { LeftOutNodes } from './left-out.ts';
import { memberDb } from './member-record.ts';
import type { MemberSettings, MemberSettingsOptions } from './member-settings.ts';

/*
 * Puts the changes of shared settings (CONFIG SET) into one order. The rule: a process has the
 * value of the last change that the cluster recorded while the process was running, and otherwise
 * the value of its own flag.
 *
 * 1. The client's node applies the change, and proposes it to the leader of partition 0. It
 *    repeats the proposal until it sees the change in its own replica of that partition.
 * 2. The leader records the change together with the last known process of every member. A frozen
 *    node therefore finds its process there when it resumes, and a restarted node doesn't.
 * 3. The client gets `OK` once the change is recorded, and the reachable nodes have the value.
 *
 * A proposal names the change that it replaces, and the leader ignores it if another change has
 * come first. So a repeated or delayed proposal never undoes a newer change.
 */

/** The changes that a process has made up to its CONFIG SET with this `number`. */
export interface SettingsProposal {
  readonly nodeId: number;
  readonly processId: string;
  readonly number: number;
  readonly changes: readonly {
    readonly name: ByteString;
    readonly value: ByteString;
    /** The `idOf` the setting's last record that the sender knows. */
    readonly replaces: string;
  }[];
}

/** The last change of one setting, as partition 0 stores it. */
interface ChangeRecord extends Omit<SettingsProposal, 'changes'> {
  readonly value: ByteString;
  /** The processes that must adopt the value. */
  readonly processIds: readonly string[];
}

/** A change of this process that isn't recorded yet. */
interface OwnChange {
  readonly value: ByteString;
  readonly number: number;
  readonly startMs: number;
}

/** A client that waits for the reply to its CONFIG SET. */
interface Waiter extends Omit<OwnChange, 'value'> {
  readonly names: readonly ByteString[];
  readonly done: (reply: Reply) => void;
}

interface SettingChangesOptions extends MemberSettingsOptions {
  readonly meta: Partition;
  readonly members: MemberSettings;
  readonly monotonicMs: () => number;
  /** Sends a request to the leader of partition 0. */
  readonly pass: (request: ControlMessage) => void;
}

interface Peers {
  readonly health: Pick<Health, 'stateOf'>;
  readonly leftOut: Pick<LeftOutNodes, 'add'>;
}

/** This is no error, because a library that sends CONFIG SET when it connects would give up. */
const NOT_RECORDED = simple(
  'PARTIAL changed on this node; the other nodes follow once the cluster has recorded the change',
);

const eventsName = 'notify-keyspace-events';

export class SettingChanges {
  readonly #options: SettingChangesOptions;
  readonly #cluster: Peers;
  readonly #unrecorded = new Map<ByteString, OwnChange>();
  /** The number of this process' last recorded change, by setting. */
  readonly #recordedNumbers = new Map<ByteString, number>();
  /** The `idOf` the last record that this node has seen, by setting. */
  readonly #seen = new Map<ByteString, string>();
  /** The `scriptsIndex` of partition 0 when this node last read the records. */
  #readIndex = -1;
  #changeCount = 0;
  #proposeAtMs = 0;
  #waiters: Waiter[] = [];

  constructor(options: SettingChangesOptions, cluster: Peers) {
    this.#options = options;
    this.#cluster = cluster;
  }

  /** Passes on changes that this node has just applied. Must be called during a turn. */
  begin(
    { changes, mayWait }: Extract<AdminRequest, { kind: 'configure' }>,
    done: (reply: Reply) => void,
  ): void {
    this.#changeCount += 1;
    const change = { number: this.#changeCount, startMs: this.#options.monotonicMs() };
    const isFirst = this.#unrecorded.size === 0;
    for (const [name, value] of changes) this.#unrecorded.set(name, { ...change, value });
    // A transaction can't wait, so its change takes effect on the other nodes a moment later.
    if (!mayWait) done(OK);
    else if (this.#waiters.length >= limits.settingsChangeCountMax) done(NOT_RECORDED);
    else this.#waiters.push({ ...change, names: [...changes.keys()], done });
    // Further changes wait for the proposal in flight, because they would replace the same record.
    if (isFirst) this.#propose();
  }

  /** Records a proposal if this node leads partition 0: all of its changes, or none. */
  record({ nodeId, processId, number, changes }: SettingsProposal): void {
    const { meta, members, onProgress } = this.#options;
    if (!meta.ready) return;
    const { keyspace } = meta;
    if (changes.some(({ name, replaces }) => idOf(findRecord(keyspace, name)) !== replaces)) return;
    const processIds = [...new Set([processId, ...members.processIds])];
    for (const { name, value } of changes) {
      const record: ChangeRecord = { nodeId, processId, number, value, processIds };
      keyspace.put(memberDb, keyOf(name), JSON.stringify(record), NEVER);
    }
    onProgress();
  }

  /** Adopts the records that partition 0 has committed since the last call. */
  follow(): void {
    const { meta, settings, members } = this.#options;
    if (this.#readIndex === meta.scriptsIndex) return;
    this.#readIndex = meta.scriptsIndex;
    for (const name of settings?.read().keys() ?? []) {
      const record = findRecord(meta.keyspace.committed, name);
      if (record === undefined || idOf(record) === this.#seen.get(name)) continue;
      this.#seen.set(name, idOf(record));
      this.#proposeAtMs = 0;
      this.#adopt(name, record);
    }
    members.report();
    this.#answer();
  }

  /** Repeats the proposal, and replies to waiting clients. Must be called during a turn. */
  check(): void {
    if (this.#options.monotonicMs() >= this.#proposeAtMs) this.#propose();
    this.#answer();
  }

  #adopt(name: ByteString, record: ChangeRecord): void {
    const { settings, members } = this.#options;
    // This process has started after the change, so it keeps its own value.
    if (!record.processIds.includes(members.processId)) return;
    const isOwn = record.processId === members.processId;
    if (isOwn) this.#noteRecorded(name, record.number);
    const pending = this.#unrecorded.get(name);
    // A change of this process comes next, and replaces the record. Only a change that has waited
    // too long gives way to that of another process, which may be much newer.
    if (pending !== undefined && (isOwn || !this.#isOverdue(pending))) return;
    this.#unrecorded.delete(name);
    settings?.adopt(new Map([[name, record.value]]), record.nodeId);
  }

  #isOverdue({ startMs }: Pick<OwnChange, 'startMs'>): boolean {
    return this.#options.monotonicMs() >= startMs + limits.leaderWaitMs;
  }

  #noteRecorded(name: ByteString, number: number): void {
    this.#recordedNumbers.set(name, number);
    if ((this.#unrecorded.get(name)?.number ?? 0) <= number) this.#unrecorded.delete(name);
  }

  #propose(): void {
    if (this.#unrecorded.size === 0) return;
    const { nodeId, meta, members, monotonicMs, pass, onProgress } = this.#options;
    const changes = [...this.#unrecorded].map(([name, { value }]) => {
      return { name, value, replaces: this.#seen.get(name) ?? '' };
    });
    this.#proposeAtMs = monotonicMs() + timing.controlRetryMs;
    const proposal = { nodeId, processId: members.processId, number: this.#changeCount, changes };
    if (meta.ready) this.record(proposal);
    else pass({ kind: 'settings-proposal', ...proposal });
    onProgress();
  }

  #answer(): void {
    if (this.#waiters.length === 0) return;
    const { members, settings } = this.#options;
    const { health, leftOut } = this.#cluster;
    const isReachable = (nodeId: number): boolean => health.stateOf(nodeId) !== 'down';
    const names = [...(settings?.read().keys() ?? [])];
    const spreading = names.filter((name) => members.findLacking(name).some(isReachable));
    let hasConfirmedEvents = false;
    for (const waiter of this.#waiters.splice(0)) {
      const reply = this.#findReply(waiter, spreading);
      if (reply === undefined) this.#waiters.push(waiter);
      else waiter.done(reply);
      if (reply === OK && waiter.names.includes(eventsName)) hasConfirmedEvents = true;
    }
    if (!hasConfirmedEvents) return;
    for (const nodeId of members.findLacking(eventsName)) leftOut.add(nodeId);
  }

  /** @param spreading the settings whose values some reachable member doesn't have yet */
  #findReply(waiter: Waiter, spreading: readonly ByteString[]): Reply | undefined {
    const { names, number, startMs } = waiter;
    const isRecorded = names.every((name) => number <= (this.#recordedNumbers.get(name) ?? 0));
    if (!isRecorded) return this.#isOverdue(waiter) ? NOT_RECORDED : undefined;
    // The client may use the value through another node next, so wait a little for that node.
    const mayWait = this.#options.monotonicMs() < startMs + limits.settingsChangeMs;
    return mayWait && names.some((name) => spreading.includes(name)) ? undefined : OK;
  }
}

function findRecord(
  state: Pick<CommittedState | Keyspace, 'find'>,
  name: ByteString,
): ChangeRecord | undefined {
  const text = state.find(memberDb, keyOf(name))?.value;
  return text === undefined ? undefined : JSON.parse(text);
}

/** Returns a text that distinguishes a record from all others of its setting. */
function idOf(record: ChangeRecord | undefined): string {
  return record === undefined ? '' : `${record.processId} ${record.number}`;
}

function keyOf(name: ByteString): ByteString {
  return `settings:${name}`;
}
