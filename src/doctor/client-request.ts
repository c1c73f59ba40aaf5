import type { ByteString } from '../base/byte-string.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { Holder, Lease } from '../keyspace/lease.ts';
import { findAcquirer, isSameClient, type Sender, senderOf } from './client.ts';
import type { Lapse, Lapses } from './lapses.ts';
import { looksRandom, ownersOf } from './owners.ts';
import type { RecentRequests } from './recent-requests.ts';

/** A command of a request. */
export interface Call {
  readonly db: number;
  readonly args: readonly ByteString[];
}

/** What a doctor knows before a request. */
export interface DoctorState {
  readonly lapses: Lapses;
  readonly recent: RecentRequests;
  /** Returns whether a key matches `--guard-locks`. */
  guards(key: ByteString): boolean;
  /** Returns whether the lease is known to be a lock, and not a cached value or a counter. */
  isLock(lease: Lease): boolean;
}

/** The lapse of the client that may have caused a request. */
export interface Suspicion {
  readonly lapse: Lapse;
  /** False if the request may as well come from the holder of the current lease. */
  readonly isCertain: boolean;
}

/** One request of a client, and the rule that decides whether it comes from a late holder. */
export class ClientRequest {
  readonly state: DoctorState;
  readonly keyspace: Keyspace;
  readonly caller: Holder;
  readonly calls: readonly Call[];
  #hasScript: boolean | undefined = undefined;
  #sender: Sender | undefined = undefined;
  #values: ReadonlySet<ByteString> | undefined = undefined;

  constructor(state: DoctorState, keyspace: Keyspace, caller: Holder, calls: readonly Call[]) {
    this.state = state;
    this.keyspace = keyspace;
    this.caller = caller;
    this.calls = calls;
  }

  get sender(): Sender {
    this.#sender ??= senderOf(this.caller);
    return this.#sender;
  }

  get hasScript(): boolean {
    this.#hasScript ??= this.calls.some(isScript);
    return this.#hasScript;
  }

  /** Returns whether one of the owners is an argument of the request. */
  names(owners: readonly ByteString[]): boolean {
    if (this.#values === undefined) {
      const values = new Set<ByteString>();
      for (const call of this.calls) for (const value of valuesOf(call)) values.add(value);
      this.#values = values;
    }
    for (const owner of owners) if (this.#values.has(owner)) return true;
    return false;
  }

  /** Returns whether the client has just seen the lease with GET, so it can compare the owner. */
  hasChecked({ key, token }: Lease): boolean {
    return this.state.recent.hasRead(this.caller, key, token, this.keyspace.nowMs);
  }

  /** Returns the lapses of a key that requests without an owner may belong to. */
  ownLapses({ db, key }: Pick<Lease, 'db' | 'key'>): readonly Lapse[] {
    const lapses = this.state.lapses.of(key, this.keyspace.nowMs);
    if (lapses.length === 0) return lapses;
    return lapses.filter(
      ({ lease, isLock, holder }) => lease.db === db && isLock && isSameClient(holder, this.sender),
    );
  }

  /** Returns why a change of the current lease may come from a late holder; undefined if not. */
  suspect(current: Lease): Suspicion | undefined {
    const all = this.ownLapses(current);
    if (all.length === 0) return undefined;
    // A release that was withheld may be sent again.
    const lapses = all.filter(
      ({ lease, isReleased, conflict }) =>
        lease.token !== current.token && (!isReleased || conflict?.token === current.token),
    );
    const owners = ownersOf(current);
    // A script may have removed its owner from a collection before it deletes the rest.
    if (lapses.length === 0 || (current.type !== 'string' && this.hasScript)) return undefined;
    if (!this.state.isLock(current) && !owners.some(looksRandom)) return undefined;
    const named = lapses.filter((lapse) => this.names(lapse.owners));
    const namesHolder = this.names(owners);
    // An owner such as `1` proves nothing if the late holder had it too.
    const isShared = !looksRandom(current.value) && named[0]?.owners[0] === current.value;
    if (namesHolder && !isShared) return undefined;
    if (!namesHolder && named.length > 0) return certain(named[0]);
    const holder = findAcquirer(current);
    if (holder === undefined || !isSameClient(this.sender, holder)) {
      return certain(this.likeliest(lapses));
    }
    if (current.type !== 'string' || this.hasChecked(current)) return undefined;
    const owed = lapses.filter(({ isWaived, isReleased }) => !isWaived && !isReleased);
    const suspicion = this.#suspectOwn(owed, current, holder);
    return namesHolder && suspicion?.isCertain !== true ? undefined : suspicion;
  }

  /** Returns the latest open lapse, preferably of the request's connection or pool. */
  likeliest(lapses: readonly Lapse[]): Lapse | undefined {
    const open = lapses.filter(({ isReleased }) => !isReleased);
    return open.findLast((lapse) => this.#isHere(lapse)) ?? open.at(-1) ?? lapses.at(-1);
  }

  /**
   * The client has both the current lease and a lapse. The connection may show which of them it
   * means. Otherwise, only the number of releases does: the first one is in doubt.
   */
  #suspectOwn(lapses: readonly Lapse[], current: Lease, holder: Sender): Suspicion | undefined {
    const { recent } = this.state;
    const { address } = this.sender;
    const here = lapses.findLast((lapse) => this.#isHere(lapse));
    if (here === undefined && address === holder.address && !recent.isPooled(address)) {
      return undefined;
    }
    if (here !== undefined && !recent.isSameProgram(this.sender, holder)) return certain(here);
    const lapse = this.likeliest(
      lapses.filter(
        ({ doubtUntilMs, holder, lease }) =>
          doubtUntilMs >= this.keyspace.nowMs && !recent.hasLeft(holder, lease, current),
      ),
    );
    return lapse && { lapse, isCertain: false };
  }

  #isHere({ holder }: Lapse): boolean {
    return this.state.recent.areRelated(holder.address, this.caller.peerAddress);
  }
}

/** Returns the arguments after the first key. Some libraries pass the owner as a further key. */
export function valuesOf(call: Call): readonly ByteString[] {
  return call.args.slice(isScript(call) ? 4 : 2);
}

export function isScript({ args }: Call): boolean {
  return /^eval/i.test(args[0] ?? '');
}

function certain(lapse: Lapse | undefined): Suspicion | undefined {
  return lapse && { lapse, isCertain: true };
}
