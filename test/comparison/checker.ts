import { timing } from '../../src/base/timing.ts';
import { extendsWriteLock, findException, findRefusal } from './exceptions.ts';
import { type Copy, copyOf, type Delivery, type Intent, type Owner } from './model.ts';
import type { Arrival, Message, Network, Wire } from './network.ts';
import { inspectScript, writeMember } from './scripts.ts';
import { type Answer, wallStartMs } from './servers.ts';

export interface Violation {
  readonly kind:
    | 'overlap'
    /** The key doesn't protect a holder for as long as it relies on the lock. */
    | 'lost lock'
    | 'lock stays'
    | `${'change' | 'release'} without effect`
    | 'wrong reply'
    /** A client that waits for its reply gets `LATE` too early. */
    | 'early LATE'
    | `failed ${Intent['op']}`
    | 'crash';
  readonly client: string;
  readonly key: string | undefined;
  readonly message: string;
}

/** The deliveries of one request that a library has sent to all its addresses. */
export type Round = Delivery[];

/** An owner has settled once its requests have rested for this long. */
const settleMs = 2_500;
/** A lease may expire this much later while requests wait. */
const lateExpiryMs = timing.expiryDelayMsMax + 500;
/** Also covers the hops between the nodes, which delay each reading of the cluster's clock. */
const roundingMs = 15;
/** A node needs a few ticks after a pause until it has read everything and can date requests. */
export const settlingMs = 200;
/** The time to live of the key that shows the cluster's clock. */
const clockMs = 1e9;

/** Compares the replies of the nodes, and the keys that reads show, with the model. */
export class Checker {
  readonly violations: Violation[] = [];
  readonly counts = new Map<string, number>();
  readonly #network: Network;
  readonly #quorum: number;
  readonly #owners = new Map<string, Owner[]>();
  /** When to read each key next. */
  readonly #dueMs = new Map<string, number>();
  /** Keys that differ from the model for a known reason. Only their safety is still checked. */
  readonly #diverged = new Set<string>();
  readonly #unknown = new Set<Delivery>();
  #position = 0;
  #lagMs = 0;
  #lagReadMs = 0;

  constructor(network: Network) {
    this.#network = network;
    this.#quorum = (network.ids.length + 1) / 2;
    const setClock = ['SET', 'clock', '', 'PX', `${clockMs}`];
    for (const nodeId of network.ids) {
      for (const isBalanced of [false, true]) network.servers.ask({ nodeId, isBalanced }, setClock);
    }
    network.timeline.every(100, () => {
      for (const [key, dueMs] of this.#dueMs) if (dueMs <= this.#nowMs() && !this.#read(key)) break;
    });
  }

  add(owner: Owner): void {
    this.#owners.set(owner.key, [...this.#ownersOf(owner.key), owner]);
  }

  count(name: string): void {
    this.counts.set(name, (this.counts.get(name) ?? 0) + 1);
  }

  /** Returns the message for a request. From now on, the owner relies on no more than it asks. */
  messageOf(owner: Owner, intent: Intent, round: Round): Message {
    if (intent.op !== 'check') {
      owner.askedMs = intent.ttlMs ?? 0;
      owner.reliesUntilMs = Math.min(owner.reliesUntilMs, this.#nowMs() + owner.askedMs);
      owner.reliesAlone &&= intent.isShared !== true;
    }
    const onSend = (arrivalMs: number): void => {
      owner.activeMs = Math.max(owner.activeMs, arrivalMs);
    };
    const onRead = (wire: Wire, arrival: Arrival) => {
      const start = { readAt: this.#nextPosition(), readMs: this.#nowMs(), lagMs: this.#lagMs };
      const end = { doneAt: Infinity, doneMs: Infinity, isWrong: false };
      const delivery: Delivery = {
        intent,
        wire,
        ...arrival,
        ...start,
        ...end,
        outcome: 'pending',
      };
      owner.deliveries.push(delivery);
      return (answer: Answer) => {
        if (wire.isOpen) round.push(delivery);
        this.#noteReply(owner, delivery, answer, wire.isOpen);
      };
    };
    return { args: intent.args, onSend, onRead };
  }

  /** Records that the library has reported the lock as held. */
  rely(owner: Owner, untilMs: number, isAlone = true): void {
    Object.assign(owner, { reliesUntilMs: untilMs, reliesAlone: isAlone });
    this.#note(owner, `relies on the lock until ${untilMs}${isAlone ? '' : ', shared'}`);
    this.#dueMs.set(owner.key, 0);
    this.count('grants and extensions');
    const holders = this.#ownersOf(owner.key).filter((each) => each.reliesUntilMs > this.#nowMs());
    const promised = holders.filter((each) => this.#promiseOf(each, false) > this.#nowMs());
    const isAnyAlone = promised.some((each) => this.#promiseOf(each, true) > this.#nowMs());
    if (promised.length > (isAnyAlone ? 1 : owner.group.capacity)) {
      this.#report('overlap', owner, `${promised.map(({ name }) => name).join(' and ')} hold it`);
    } else if (holders.length > 1 && holders.some(({ reliesAlone }) => reliesAlone)) {
      this.count('overlaps that the model has too');
    }
  }

  /** Called when a library with a list has missed its quorum for a lock that was free or valid. */
  noteFailure(owner: Owner, round: Round): void {
    const due = round.filter(({ outcome, isWrong }) => (outcome === 'succeeded') !== isWrong);
    const wrong = due.find(({ isWrong }) => isWrong);
    if (wrong === undefined || new Set(due.map(({ wire }) => wire.nodeId)).size < this.#quorum) {
      return;
    }
    const text = `separate servers give ${owner.name} a quorum`;
    const refusal = findRefusal(owner, wrong);
    if (refusal !== undefined) this.#except(owner, refusal);
    else if (wrong.intent.op === 'acquire')
      this.#reportUnlessExcepted('failed acquire', owner, text);
    else this.#report(`failed ${wrong.intent.op}`, owner, text);
  }

  /** Called when a library finds its lock although it has just released it. */
  noteStillLocked(owner: Owner): void {
    const copies = this.#copiesOf(owner);
    if (copies.filter(({ latestMs }) => latestMs === 0).length < this.#quorum) return;
    this.#reportUnlessExcepted('failed release', owner, `${owner.name} still finds its lock`);
  }

  #noteReply(owner: Owner, delivery: Delivery, answer: Answer, isHeard: boolean): void {
    const { intent, wire, readMs } = delivery;
    const asked = [intent.op, intent.isShared && 'shared', intent.ttlMs].filter(Boolean).join(' ');
    const late = readMs < this.#nowMs() - 50 ? `, read at ${readMs}` : '';
    this.#note(owner, `${asked} via ${wire.nodeId}: ${answer}${late}${isHeard ? '' : ', closed'}`);
    owner.activeMs = Math.max(owner.activeMs, this.#nowMs());
    this.#dueMs.set(owner.key, 0);
    this.count('requests');
    if (answer instanceof Error && answer.message.startsWith('LATE ')) {
      return this.#noteLate(owner, delivery, isHeard);
    }
    const isRefusal = answer instanceof Error && answer.message.startsWith('TRYAGAIN');
    if (answer === undefined || (answer instanceof Error && !isRefusal)) {
      delivery.outcome = 'unknown';
      this.#unknown.add(delivery);
      if (!isHeard || answer === undefined || /^(UNCERTAIN|CLUSTERDOWN) /.test(answer.message)) {
        return;
      }
      return this.#report('wrong reply', owner, answer.message);
    }
    delivery.outcome = isSuccess(answer) ? 'succeeded' : 'refused';
    Object.assign(delivery, { doneAt: this.#nextPosition(), doneMs: this.#nowMs() });
    // A reply that no client reads promises nothing.
    if (owner.group.isBalanced && !isHeard && isSuccess(answer)) delivery.outcome = 'unknown';
    if (!isHeard) return;
    delivery.isWrong = this.#predict(owner, delivery) === !isSuccess(answer);
    if (!delivery.isWrong || !owner.group.isBalanced) return;
    const isRepeated = owner.deliveries.some(
      (each) => each.intent.op === intent.op && each.wire.nodeId !== wire.nodeId,
    );
    if (isRepeated && isSuccess(answer) && (intent.op === 'acquire' || intent.op === 'release')) {
      const hasReleased = owner.deliveries.some(
        (each) => each !== delivery && each.intent.op === 'release' && each.outcome !== 'refused',
      );
      const isTrue = intent.op === 'release' && hasReleased;
      if (isTrue || this.#predict(owner, delivery, true) !== false) {
        return this.count('repeated replies');
      }
    }
    const refusal = findRefusal(owner, delivery);
    if (refusal !== undefined) return this.#except(owner, refusal);
    this.#reportUnlessExcepted('wrong reply', owner, `${asked} of ${owner.name} gets ${answer}`);
  }

  /** The request has changed nothing, although a server of its own would have run it. */
  #noteLate(owner: Owner, delivery: Delivery, isHeard: boolean): void {
    const { intent, wire, arrivalMs } = delivery;
    this.count('requests of libraries that got LATE');
    Object.assign(delivery, { doneAt: this.#nextPosition(), doneMs: this.#nowMs() });
    delivery.outcome = 'refused';
    // One server would have run it before the write that has overtaken it.
    if (owner.group.isBalanced) owner.deliveries.splice(owner.deliveries.indexOf(delivery), 1);
    // A paused node can't date what it reads, so it counts from its last tick before the pause.
    const { startMs = 0, endMs = -Infinity } = this.#network.pauses.get(wire.nodeId) ?? {};
    const wasPaused = arrivalMs < endMs + settlingMs;
    const sinceMs = wasPaused ? Math.min(startMs, arrivalMs) : arrivalMs;
    const isOverdue = this.#nowMs() - sinceMs + 2 * timing.tickMs > timing.lateMs;
    if (!isHeard || isOverdue) return;
    this.#report('early LATE', owner, `${intent.op} of ${owner.name} arrived at ${arrivalMs}`);
  }

  /**
   * Returns whether a request succeeds on one server, or undefined if both replies are possible.
   *
   * @param isFirst ignores the earlier copies of the request
   */
  #predict(owner: Owner, delivery: Delivery, isFirst = false): boolean | undefined {
    const { intent, wire, readMs } = delivery;
    const { type, capacity, isBalanced } = owner.group;
    const find = (deliveries: readonly Delivery[]) => copyOf(deliveries, this.#lagMax(), delivery);
    const holds = ({ earliestMs }: Copy) => earliestMs > this.#nowMs() + roundingMs;
    const mayHold = ({ latestMs }: Copy) => latestMs > 0 && latestMs + lateExpiryMs > readMs;
    const own = find(
      owner.at(wire.nodeId).filter((each) => !isFirst || each.intent.op !== intent.op),
    );
    if (intent.op !== 'acquire') {
      if (holds(own)) return true;
      // An expired member stays in its sorted set until a script removes it.
      const mayExist = type === 'zset' ? own.latestMs > 0 : mayHold(own);
      return mayExist || intent.acceptsBoth ? undefined : false;
    }
    // A rival's copy on any server may be the reason why the cluster refuses a list.
    const nodeIds = isBalanced ? [wire.nodeId] : this.#network.ids;
    const rivals = this.#ownersOf(owner.key)
      .filter((each) => each !== owner)
      .flatMap((each) => nodeIds.map((nodeId) => find(each.at(nodeId))));
    const isFull = (copies: readonly Copy[], isAlone: (copy: Copy) => boolean) =>
      copies.length >= (intent.isShared ? capacity : 1) || copies.some(isAlone);
    if (!intent.acceptsBoth && holds(own)) return false;
    if (isBalanced && !mayHold(own) && isFull(rivals.filter(holds), (copy) => !copy.mayBeShared)) {
      return false;
    }
    const mayBeFull = isFull(rivals.filter(mayHold), (copy) => copy.mayBeAlone);
    return mayBeFull || (!intent.acceptsBoth && mayHold(own)) ? undefined : true;
  }

  /** Reads a key through any node. Returns false if the cluster can't answer. */
  #read(key: string): boolean {
    const { servers, ids, down, timeline } = this.#network;
    const owners = this.#ownersOf(key);
    const nodeIds = ids.filter((id) => !down.has(id) && servers.isConnected(id));
    if (nodeIds.length < this.#quorum) return false;
    const readIds = servers.isSeparate ? ids : [timeline.prng.pick(nodeIds)];
    const position = this.#position;
    const views = readIds.flatMap((nodeId) => this.#readEnds(key, nodeId) ?? []);
    if (views.length === 0) return false;
    // A request that was answered during the read may have run after it.
    if (position !== this.#position) return this.#read(key);
    // The leader has committed a read, so no request from before a failover can still run.
    for (const delivery of this.#unknown) {
      const { nodeId } = delivery.wire;
      if (!nodeIds.includes(nodeId) && down.get(nodeId) !== 'dead') continue;
      Object.assign(delivery, { doneAt: this.#nextPosition(), doneMs: this.#nowMs() });
      this.#unknown.delete(delivery);
    }
    const mayChange = nodeIds.length < ids.length || !owners.every((each) => this.#isSettled(each));
    if (!mayChange || views.every(({ size }) => size === 0)) this.#dueMs.delete(key);
    else this.#dueMs.set(key, this.#nowMs() + settleMs);
    const endOf = (...members: string[]): number =>
      medianOf(views.map((ends) => Math.min(...members.map((member) => ends.get(member) ?? 0))));
    for (const owner of owners) {
      this.#checkEnd(owner, endOf(owner.name), false);
      if (owner.group.type === 'zset') this.#checkEnd(owner, endOf(owner.name, writeMember), true);
      if (views.some((ends) => ends.size === 1 && ends.has(writeMember))) {
        this.#report('lock stays', owner, `${writeMember} has no owner`);
      }
    }
    return true;
  }

  /** Returns when each owner or member of the key expires. */
  #readEnds(key: string, nodeId: number): Map<string, number> | undefined {
    const { servers, timeline } = this.#network;
    const isBalanced = this.#ownersOf(key).some(({ group }) => group.isBalanced);
    const args = ['EVAL_RO', inspectScript, '2', key, 'clock'];
    const answer = servers.ask({ nodeId, isBalanced }, args);
    if (!Array.isArray(answer)) return undefined;
    const [clockLeftMs, leftMs, ...members] = answer;
    const { nowMs } = timeline;
    this.#noteLag(nowMs - (clockMs - clockLeftMs));
    const ends = new Map<string, number>();
    for (let at = 0; at < members.length; at += 2) {
      const scoreMs = members[at + 1] === '' ? Infinity : members[at + 1] - wallStartMs;
      const endMs = Math.min(scoreMs, leftMs < 0 ? Infinity : nowMs + leftMs);
      if (endMs > nowMs + roundingMs) ends.set(members[at], endMs);
    }
    return ends;
  }

  /** The lag shrinks if a leader fails while its clock is paused: its successor's has run on. */
  #noteLag(lagMs: number): void {
    const nowMs = this.#nowMs();
    const owners = lagMs !== this.#lagMs ? [...this.#owners.values()] : [];
    for (const each of owners.flat().flatMap(({ deliveries }) => deliveries)) {
      if (each.doneMs < this.#lagReadMs) continue;
      each.lagMs = Math.min(each.lagMs, Math.max(lagMs - (nowMs - each.readMs), 0));
    }
    this.#lagMs = lagMs;
    this.#lagReadMs = nowMs;
  }

  /** @param isAlone whether `endMs` is the time until which the key refuses readers */
  #checkEnd(owner: Owner, endMs: number, isAlone: boolean): void {
    const nowMs = this.#nowMs();
    if (endMs === 0 && owner.reliesUntilMs <= nowMs) return;
    const text = `the ${isAlone ? 'write lock' : 'lock'} of ${owner.name} ends at ${endMs}`;
    const promisedMs = this.#promiseOf(owner, isAlone);
    if (promisedMs > Math.max(endMs, nowMs + roundingMs) + roundingMs) {
      const kind = owner.group.isBalanced ? 'change without effect' : 'lost lock';
      return this.#report(kind, owner, `${text}, instead of ${promisedMs}`);
    }
    const { isBalanced } = owner.group;
    if (!isBalanced && !this.#isSettled(owner)) return;
    // A rival needs a quorum of servers that are up and free.
    const findFreeMs = (isUpgraded: (nodeId: number) => boolean): number =>
      medianOf(
        this.#copiesOf(owner).map(({ latestMs, mayBeAlone }, at) => {
          if (!isBalanced && this.#network.down.has(at + 1)) return Infinity;
          return isAlone && !mayBeAlone && !isUpgraded(at + 1) ? 0 : latestMs;
        }),
      );
    const freeMs = findFreeMs(() => false);
    if (endMs <= freeMs + roundingMs || this.#diverged.has(owner.key)) return;
    if (!isBalanced && endMs <= findFreeMs((id) => extendsWriteLock(owner, id)) + roundingMs) {
      return this.#except(owner, 'a node that has missed the write lock extends it');
    }
    const exception = findException(owner, endMs - roundingMs, { lagMs: this.#lagMs, freeMs });
    const change = freeMs === 0 && !isAlone ? 'release' : 'change';
    const kind = isBalanced ? (`${change} without effect` as const) : 'lock stays';
    if (exception === undefined) this.#report(kind, owner, `${text}, instead of ${freeMs}`);
    else this.#except(owner, exception);
  }

  /** Returns until when the owner relies on the lock, and surely has a quorum in the model. */
  #promiseOf(owner: Owner, isAlone: boolean): number {
    if (isAlone && !owner.reliesAlone) return 0;
    const copies = owner.group.isBalanced
      ? [copyOf(withoutRepeatedAcquisitions(withoutOvertakenReleases(owner)), this.#lagMax())]
      : this.#copiesOf(owner);
    const ends = copies.map((copy) => (isAlone && copy.mayBeShared ? 0 : copy.earliestMs));
    return Math.min(medianOf(ends), owner.reliesUntilMs);
  }

  #isSettled({ isInCall, activeMs }: Owner): boolean {
    return !isInCall && this.#nowMs() >= activeMs + settleMs;
  }

  #copiesOf(owner: Owner): readonly Copy[] {
    return this.#network.ids.map((nodeId) => copyOf(owner.at(nodeId), this.#lagMax()));
  }

  /** For a reply that a lock which stays may have caused. */
  #reportUnlessExcepted(kind: Violation['kind'], owner: Owner, message: string): void {
    if (this.#diverged.has(owner.key)) return;
    for (const each of this.#ownersOf(owner.key)) {
      const exception = findException(each, this.#nowMs(), { lagMs: this.#lagMax() });
      if (exception !== undefined && each.group.isBalanced) return this.#except(each, exception);
    }
    this.#report(kind, owner, message);
  }

  #except(owner: Owner, exception: string): void {
    if (owner.group.isBalanced) this.#diverged.add(owner.key);
    if (owner.exception === exception) return;
    owner.exception = exception;
    this.#note(owner, `exception: ${exception}`);
    this.count(`exception: ${exception}`);
  }

  #report(kind: Violation['kind'], owner: Owner, message: string): void {
    const { key, group } = owner;
    if (this.violations.some((each) => each.key === key && each.kind === kind)) return;
    this.#diverged.add(key);
    this.#note(owner, `VIOLATION, ${kind}: ${message}`);
    const client = `${group.name}, ${group.isBalanced ? 'one address' : 'list'}`;
    this.violations.push({ kind, client, key, message: `${key} at ${this.#nowMs()}: ${message}` });
  }

  #note({ key, name }: Owner, text: string): void {
    this.#network.timeline.note(`${key} ${name} ${text}`, key);
  }

  #ownersOf(key: string): readonly Owner[] {
    return this.#owners.get(key) ?? [];
  }

  #lagMax(): number {
    return this.#lagMs + this.#nowMs() - this.#lagReadMs;
  }

  #nowMs(): number {
    return this.#network.timeline.nowMs;
  }

  #nextPosition(): number {
    this.#position += 1;
    return this.#position;
  }
}

export function isSuccess(answer: Answer): boolean {
  return answer === 'OK' || answer === 1;
}

/** Of an odd number of times, a majority is no earlier than the median, and one is no later. */
function medianOf(times: readonly number[]): number {
  return times.toSorted((one, other) => one - other)[(times.length - 1) / 2] ?? 0;
}

/** One server refuses a `SET NX` that arrives after an extension, whatever the cluster replies. */
function withoutRepeatedAcquisitions(deliveries: readonly Delivery[]): readonly Delivery[] {
  const extension = deliveries.find(({ intent, outcome }) => {
    return intent.op === 'extend' && outcome === 'succeeded';
  });
  return deliveries.filter(({ intent, readAt }) => {
    return !intent.args.includes('NX') || readAt < (extension?.doneAt ?? Infinity);
  });
}

/** One paused server runs an abandoned release before the acquisition that has followed it. */
function withoutOvertakenReleases({ deliveries }: Owner): readonly Delivery[] {
  const acquisition = deliveries.findLast(({ intent, outcome }) => {
    return intent.op === 'acquire' && outcome === 'succeeded';
  });
  if (acquisition === undefined) return deliveries;
  return deliveries.filter(({ intent, isAbandoned, arrivalMs }) => {
    return intent.op !== 'release' || !isAbandoned || arrivalMs >= acquisition.arrivalMs;
  });
}
