import { splitAddress } from '../../../src/base/address.ts';
import { assertNever } from '../../../src/base/errors.ts';
import { limits } from '../../../src/base/limits.ts';
import { grantedAtMs } from '../../../src/keyspace/grant.ts';
import type { OwnedHold } from '../../../src/keyspace/hold.ts';
import { holdersOf } from '../../../src/keyspace/holders.ts';
import { type Lease, NEVER } from '../../../src/keyspace/lease.ts';
import { findAcquirer } from '../../../src/policies/doctor/client.ts';
import type { Finding } from '../../../src/policies/doctor/finding.ts';
import type { LapseUpdate } from '../../../src/policies/doctor/note.ts';
import { mayBeUnique } from '../../../src/policies/redlock/levels.ts';
import type { Entry } from '../../../src/raft/types.ts';
import type { OpaquePacket } from '../../../src/transport/packet.ts';
import { stringsOf } from '../clients/collection-request.ts';
import { isCarelessKey, isProgramKey } from '../clients/programs.ts';
import type { SentRequest } from '../world/sim-socket.ts';
import type { LeaseBook, Version } from './lease-book.ts';
import { check, couldFail } from './violation.ts';
import { libraryKeys, redlockKeys } from './vote-checker.ts';

export interface FindingCheckerOptions {
  readonly book: LeaseBook;
  readonly tickMs: number;
  readonly nowMicros: () => number;
  readonly trace: (line: string) => void;
}

/** A committed entry, and when its leader appended it. */
export interface Place {
  readonly entry: Entry;
  readonly appendedAtMicros: number;
}

/** Identifies the lease of a late holder. */
type LapseId = Pick<LapseUpdate, 'token' | 'grant'>;

type Request = Pick<
  SentRequest,
  'args' | 'sentAtMicros' | 'arrivesAtMicros' | 'readAtMicros' | 'settledAtMicros'
>;

/** A command that a client has sent. In a transaction, `request` is its EXEC. */
interface Command {
  readonly args: readonly string[];
  readonly request: Request;
  readonly host: string | undefined;
  readonly connection: symbol;
  /** Whether its connection has sent a pipeline, whose waits or unread replies can delay it. */
  readonly isPipelined: boolean;
}

/** A packet with requests that has spent a noticeable time between two nodes. */
interface Transit {
  readonly body: Buffer;
  readonly sentAtMicros: number;
  readonly micros: number;
}

/** Covers the lengths of turns, the rounding of clocks, and a packet that isn't a `Transit`. */
const slackMicros = 20_000;
const transitMicrosMin = 10_000;

const noBlameForFailover = 'a request that a failover has delayed is no finding';
const noBlameForNode = 'a request that a node has delayed is no finding';
const agreesOnDatabases = 'the clients of one lock agree on its databases';
const isStuckForLong = 'a stuck lock has been held for long';
const acceptsLists = 'Redlock lists that get votes cause no finding';

/** The commands that can act on a lease without naming its owner. */
const blindCommands = new Set(['DEL', 'UNLINK', 'PEXPIRE', 'GET']);

/** Checks each finding of the doctor against the committed leases and the requests of clients. */
export class FindingChecker {
  findingCount = 0;
  /** Late holders whose request was sent in time, but reached its node after the deadline. */
  delayedByNetworkCount = 0;
  /** Late holders whose request reached its node in time, in a way that the leader can't see. */
  delayedInClusterCount = 0;
  readonly #options: FindingCheckerOptions;
  readonly #commands = new Map<string, Command[]>();
  readonly #sentAtMicros = new WeakMap<OpaquePacket, number>();
  readonly #transits: Transit[] = [];

  constructor(options: FindingCheckerOptions) {
    this.#options = options;
  }

  /** Returns a function that records the requests of one connection. */
  watch(address: string | undefined): (request: Request) => void {
    const host = address && splitAddress(address).host;
    const connection = Symbol();
    let queue: (readonly string[])[] | undefined;
    let previous: Request | undefined;
    let isPipelined = false;
    return (request) => {
      const [name] = request.args;
      const isCopy = previous?.args[0] === 'SELECT' && request.args.includes('NX');
      if (isCopy) couldFail(agreesOnDatabases);
      if (previous !== undefined && !/^(CLIENT|SELECT)$/.test(previous.args[0] ?? '')) {
        isPipelined ||= previous.settledAtMicros > request.sentAtMicros;
        if (!isPipelined) this.#noteDelay(previous);
      }
      previous = request;
      if (name === 'MULTI' || name === 'DISCARD') queue = name === 'MULTI' ? [] : undefined;
      else if (queue !== undefined && name !== 'EXEC') queue.push(request.args);
      else {
        const sender = { request, host, connection, isPipelined };
        for (const args of queue ?? [request.args]) this.#add({ args, ...sender });
        queue = undefined;
      }
    };
  }

  packetSent(packet: OpaquePacket): void {
    if (packet.kind === 'request') this.#sentAtMicros.set(packet, this.#options.nowMicros());
  }

  /** Called when a packet reaches a machine, even if its node is paused. */
  packetArrived(packet: OpaquePacket): void {
    const sentAtMicros = this.#sentAtMicros.get(packet);
    if (sentAtMicros === undefined) return;
    const micros = this.#options.nowMicros() - sentAtMicros;
    if (micros > transitMicrosMin) this.#transits.push({ body: packet.body, sentAtMicros, micros });
  }

  /** Call this after the lease book has the entry. */
  check(finding: Finding, lapse: LapseId | undefined, place: Place): void {
    const { book, trace } = this.#options;
    const describe = (): string => `${finding.message} (entry ${place.entry.index})`;
    trace(`finding: ${finding.kind}: ${describe()}`);
    this.findingCount += 1;
    // A guess about a correct program may be wrong. `GuardChecker` rejects a serious one.
    if (finding.isPossible && isProgramKey(finding.key) && !isCarelessKey(finding.key)) return;
    const all = book.versionsOf(finding);
    // The last state before the entry, and the states in it.
    const recent = all.slice(all.findLastIndex(({ index }) => index < place.entry.index));
    switch (finding.kind) {
      case 'late-holder':
        return this.#checkLateHolder(finding, lapse, place, describe);
      case 'lock-taken-away': {
        const isTrue = wasTaken(finding, all) || this.#wasWeakenedBlindly(finding, all);
        return check(isTrue, 'a taken lock was taken', describe);
      }
      case 'close-call':
        return check(hasCloseCall(all, place.entry), 'a close call was close', describe);
      case 'mixed-databases':
        return check(false, agreesOnDatabases, describe);
      case 'stuck-lock': {
        const isHeld = recent.some(({ lease }) => lease !== undefined);
        const isOld = finding.lateMs >= limits.stuckMsMin;
        return check(isHeld && isOld, isStuckForLong, describe);
      }
      case 'no-expiry': {
        // This lock keeps a client out, so a hasty doctor would call it stuck.
        couldFail(isStuckForLong);
        const isEndless = recent.some(({ lease }) => lease?.expiresAtMs === NEVER);
        return check(isEndless, 'a lock without an expiry has none', describe);
      }
      case 'redlock-without-quorum': {
        const isTrue =
          finding.message.includes('through one node') && this.#wasRepeated(finding, recent);
        return check(isTrue, acceptsLists, describe);
      }
      case 'outvoted-release': {
        const isHeld = recent.some(({ lease }) => lease !== undefined);
        const hasVotes = [...redlockKeys, ...libraryKeys].some((key) => key === finding.key);
        return check(isHeld && hasVotes, 'an outvoted lease has votes, and stays', describe);
      }
      case 'starving-poller': {
        const isPolled = (this.#commands.get(finding.key)?.length ?? 0) >= 4;
        return check(isPolled, 'a starving poller has asked for its lock', describe);
      }
      case 'guard-does-not-fit': {
        const isTrue = isProgramKey(finding.key) || recent.some((it) => isHandover(finding, it));
        return check(isTrue, 'the guard fits locks with owners', describe);
      }
      default:
        return assertNever(finding.kind);
    }
  }

  #add(command: Command): void {
    const key = findKey(command);
    if (key === undefined) return;
    if (isAcquisition(command) && redlockKeys.some((each) => each === key)) couldFail(acceptsLists);
    for (const each of findSeveralKeys(command) ?? [key]) {
      const known = this.#commands.get(each);
      if (known === undefined) this.#commands.set(each, [command]);
      else known.push(command);
    }
  }

  /** Counts a request whose lease has expired while it waited, because the doctor may blame it. */
  #noteDelay(request: Request): void {
    const { args, arrivesAtMicros, settledAtMicros } = request;
    const { book, tickMs } = this.#options;
    const key = findKey(request);
    if (key === undefined || isAcquisition(request)) return;
    const fromMicros = arrivesAtMicros + 2_000 * tickMs + slackMicros;
    if (settledAtMicros <= fromMicros) return;
    const [held, end] = book.versionsBetween(key, fromMicros, settledAtMicros);
    if (held?.lease === undefined || !end?.isExpiry || end.appendedAtMicros < fromMicros) return;
    if (!isProgramKey(key) && !args.includes(held.lease.value)) return;
    couldFail(end.term === held.term ? noBlameForNode : noBlameForFailover);
  }

  /**
   * `PlainDelClient` can end or shorten a lease without its owner, if that has only one vote. Its
   * `SET XX` overwrites a lease that a delayed vote has started after the list's own has expired.
   * `BatchClient` deletes the keys of its last batch, which may still run after the client's exit.
   */
  #wasWeakenedBlindly({ key }: Finding, versions: readonly Version[]): boolean {
    if (!/^(plainly-released-|\{batch:)/.test(key)) return false;
    const commands = this.#commands.get(key) ?? [];
    return versions.some(({ lease, isExpiry, appendedAtMicros: atMicros }, at) => {
      const before = versions[at - 1]?.lease;
      if (before === undefined || isExpiry) return false;
      const isShorter = (lease?.expiresAtMs ?? 0) < before.expiresAtMs;
      const isOverwritten =
        lease?.value !== before.value && versions.slice(0, at).some((each) => each.isExpiry);
      return commands.some(({ args, request }) => {
        if (atMicros < request.sentAtMicros || atMicros > request.settledAtMicros) return false;
        const [name = '', , value] = args;
        if (name === 'SET') return isOverwritten && args.includes('XX') && value === lease?.value;
        return isShorter && (name === 'EVAL' ? args.at(-1) === key : /^(DEL|PEXPIRE)$/.test(name));
      });
    });
  }

  /** A further attempt with the same owner looks like a list that names a node twice. */
  #wasRepeated({ key }: Finding, recent: readonly Version[]): boolean {
    const owners = recent.flatMap(({ lease }) => (lease === undefined ? [] : stringsOf(lease)));
    const connections = (this.#commands.get(key) ?? [])
      .filter(({ args }) => args.some((arg) => owners.includes(arg)))
      .map(({ connection }) => connection);
    return new Set(connections).size < connections.length;
  }

  #checkLateHolder(
    finding: Finding,
    lapse: LapseId | undefined,
    { appendedAtMicros }: Place,
    describe: () => string,
  ): void {
    const { book, trace } = this.#options;
    const versions = book.versionsOf(finding);
    const isLapsed = ({ token, grant }: OwnedHold): boolean =>
      token === lapse?.token && grant === lapse.grant;
    const at = versions.findLastIndex(({ lease }) => holdsOf(lease).some(isLapsed));
    const [last, end] = versions.slice(at);
    const hold = holdsOf(last?.lease).find(isLapsed);
    const invariant = 'a late holder has lost its lease';
    check(
      last?.lease !== undefined && hold !== undefined && end !== undefined,
      invariant,
      describe,
    );
    const isExpired = hold.expiresAtMs !== NEVER && end.timeMs >= hold.expiresAtMs;
    check(isExpired || finding.isGuarded, invariant, describe);

    const owners = last.lease.type === 'holders' ? [hold.owner] : stringsOf(last.lease);
    const isOther = ({ lease }: Version): boolean =>
      lease !== undefined && stringsOf(lease).some((each) => !owners.includes(each));
    const hasSuccessor = versions.slice(at + 1).some(isOther);
    if (finding.isOverlap) check(hasSuccessor, 'an overlap had a second holder', describe);

    const commands = this.#findCauses(finding, owners, appendedAtMicros);
    const requests = commands.map(({ request }) => request);
    check(requests.length > 0, 'a late holder has sent a request', describe);
    if (!isExpired) return;
    const { timeMs, term, appendedAtMicros: fromMicros } = findStart(versions, hold) ?? last;
    const deadlineMicros = fromMicros + (1_000 * (hold.expiresAtMs - timeMs)) / book.rateMax;
    if (requests.some(({ sentAtMicros }) => sentAtMicros >= deadlineMicros)) return;
    // The client was on time. No node can know that if the request arrived late.
    const isByNetwork = requests.some(({ arrivesAtMicros }) => arrivesAtMicros >= deadlineMicros);
    trace(`delayed: the request was late because of the ${isByNetwork ? 'network' : 'cluster'}`);
    if (isByNetwork) {
      this.delayedByNetworkCount += 1;
      return;
    }
    const wasRead = requests.every(({ readAtMicros }) => readAtMicros < deadlineMicros);
    if (wasRead) check(end.term === term, noBlameForFailover, describe);
    // Another client may have ended the overdue lease. The guard then names the client it blocks.
    if (finding.isGuarded && !end.isExpiry) return;
    const mayLookLate = (command: Command): boolean =>
      this.#dateAtLatest(command, finding.key, appendedAtMicros) >= deadlineMicros;
    check(commands.some(mayLookLate), noBlameForNode, describe);
    this.delayedInClusterCount += 1;
  }

  /**
   * Returns the latest arrival that a leader may assume. Each node reports how long it has kept a
   * request, but no node can measure the time on the link between them.
   */
  #dateAtLatest({ request, isPipelined }: Command, key: string, ranAtMicros: number): number {
    const { book, tickMs } = this.#options;
    const { arrivesAtMicros, readAtMicros } = request;
    const linkMicros = this.#transits
      .filter(({ sentAtMicros, body }) => sentAtMicros >= readAtMicros && body.includes(key))
      .reduce((longest, { micros }) => Math.max(longest, micros), 0);
    // The two nodes measure with different clocks, and each may overlook one tick of a pause.
    const driftMicros = 2 * (book.rateMax - 1) * Math.max(0, ranAtMicros - arrivesAtMicros);
    const errorMicros = driftMicros + 2_000 * tickMs + slackMicros;
    return (isPipelined ? readAtMicros : arrivesAtMicros) + linkMicros + errorMicros;
  }

  /** Returns the commands that may have caused a finding, because they could still run. */
  #findCauses(
    { key, client }: Finding,
    owners: readonly string[],
    atMicros: number,
  ): readonly Command[] {
    const isCause = ({ args, request, host = client.host }: Command): boolean => {
      if (request.readAtMicros === 0 || request.settledAtMicros < atMicros) return false;
      if (isAcquisition({ args })) return false;
      const isBlind =
        (blindCommands.has(args[0] ?? '') || args.includes('XX')) && host === client.host;
      return isBlind || args.slice(2).some((arg) => owners.includes(arg));
    };
    return (this.#commands.get(key) ?? []).filter(isCause);
  }
}

function findKey({ args }: Pick<Command, 'args'>): string | undefined {
  return args[args[0]?.startsWith('EVAL') ? 3 : 1];
}

function findSeveralKeys({ args }: Pick<Command, 'args'>): readonly string[] | undefined {
  if (args[0] === 'KMUNLOCK') return args.slice(2, -1);
  return args[0] === 'DEL' ? args.slice(1) : undefined;
}

function isAcquisition({ args }: Pick<Command, 'args'>): boolean {
  return args[0] === 'KLOCK' || args.includes('NX');
}

/** The holder may notice its loss many entries later. */
function wasTaken({ key }: Finding, versions: readonly Version[]): boolean {
  // `GuardChecker` knows the job of each lease and request of a worker.
  if (isProgramKey(key)) return true;
  // `FlushClient` deletes the keys of others.
  const endsEarly = ({ lease, isExpiry }: Version, at: number): boolean =>
    lease === undefined && !isExpiry && versions[at - 1]?.lease !== undefined;
  return key.startsWith('scratch:') && versions.some(endsEarly);
}

/** A client may reconnect from another host, and a short owner doesn't show who it is. */
function isHandover({ client }: Finding, { lease }: Version): boolean {
  if (lease === undefined || mayBeUnique(lease.value)) return false;
  return findAcquirer(lease)?.host !== client.host;
}

/** Returns whether the entry changes a lease that had less than a tenth of its time left. */
function hasCloseCall(versions: readonly Version[], { index, timeMs }: Entry): boolean {
  return versions.some((version, at) => {
    if (version.index !== index || version.isExpiry) return false;
    return holdsOf(versions[at - 1]?.lease).some((hold) => {
      // While the disk hangs, a command runs long before its entry gets a time.
      const set = findStart(versions, hold);
      const earlier = versions.findLast((each) => each.index < (set?.index ?? index));
      const setMs = Math.max(grantedAtMs(hold), earlier?.timeMs ?? 0);
      return 10 * (hold.expiresAtMs - timeMs) < hold.expiresAtMs - setMs + 10;
    });
  });
}

/** Returns the state in which the hold got its expiry. */
function findStart(versions: readonly Version[], hold: OwnedHold): Version | undefined {
  const isSame = ({ token, expiresAtMs }: OwnedHold): boolean =>
    token === hold.token && expiresAtMs === hold.expiresAtMs;
  return versions.find(({ lease }) => holdsOf(lease).some(isSame));
}

function holdsOf(lease: Lease | undefined): readonly OwnedHold[] {
  if (lease === undefined) return [];
  return lease.type === 'holders' ? holdersOf(lease) : [{ ...lease, owner: lease.value }];
}
