import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { RecentMap } from '../../base/recent-map.ts';
import type { SessionPort } from '../../commands/context.ts';
import { type ClosedConnection, type Moment, sightHolders } from '../../commands/locks/kclients.ts';
import { peersOf } from '../../raft/configuration.ts';
import type { PolicyContext } from '../context.ts';
import { encodeReport, type Sighting } from './connection-report.ts';
import type { Doctor } from './doctor.ts';

interface RoundsOptions<Context> {
  readonly partitions: readonly Context[];
  /** Runs a command of the node itself on the leader of a partition. */
  readonly ask: (context: Context, args: readonly ByteString[]) => void;
  /** Removes the effects from `firstEffect` on; see `execution/containment.ts`. */
  readonly onBug: (context: Context, thrown: unknown, firstEffect: number) => void;
}

type DoctorContext = PolicyContext & { readonly policies: { readonly doctor: Doctor } };

/**
 * Makes the doctors look for stuck locks. Only a holder's own node knows when its connection has
 * closed. The nodes report that once the lock is overdue, so closing a connection sends nothing.
 */
export class DoctorRounds<Context extends DoctorContext> {
  readonly #options: RoundsOptions<Context>;
  /** By address. */
  readonly #closings = new RecentMap<string, Sighting & ClosedConnection>(
    limits.closedConnectionCountMax,
  );
  /** The addresses of recent HTTP clients. */
  readonly #httpClients = new RecentMap<string, true>(limits.closedConnectionCountMax);
  #dueMs = 0;

  constructor(options: RoundsOptions<Context>) {
    this.#options = options;
  }

  noteClosed(session: SessionPort, { nowMs, wallMs }: Moment): void {
    const { peerAddress, connectedAtMs, acceptedMs, isInternal } = session;
    // An HTTP client needs no connection to keep its lock.
    if (isInternal) return this.#httpClients.set(peerAddress, true, 1);
    const times = { openedAtMs: Math.floor(connectedAtMs), closedAtMs: Math.floor(wallMs) };
    this.#closings.set(peerAddress, { kind: 'closed', acceptedMs, closedMs: nowMs, ...times }, 1);
  }

  /** Returns this node's answer to the arguments of KCLIENTS. */
  sightHolders(
    sessions: Iterable<SessionPort>,
    now: Moment,
    args: readonly ByteString[],
  ): readonly number[] {
    const findClosed = (address: string) => this.#closings.find(address);
    const hasServedHttp = (address: string): boolean => this.#httpClients.find(address) === true;
    return sightHolders({ sessions, findClosed, hasServedHttp, ...now }, args);
  }

  /** Called in an open turn. */
  tick(nowMs: number): void {
    if (nowMs < this.#dueMs) return;
    this.#dueMs = nowMs + limits.stuckRoundMs;
    let open: ReadonlySet<string> | undefined;
    for (const context of this.#options.partitions) {
      const { server, partition } = context;
      const sightings = new Map<string, Sighting>();
      for (const address of this.#review(context)) {
        open ??= new Set(
          [...server.sessions.all()].flatMap((each) => (each.isInternal ? [] : each.peerAddress)),
        );
        const last = this.#closings.find(address) ?? { kind: 'absent' };
        sightings.set(address, open.has(address) ? { kind: 'open' } : last);
      }
      if (sightings.size === 0) continue;
      this.#options.ask(context, [
        'KDOCTOR',
        ...encodeReport({ nodeId: partition.raft.self, sightings }),
      ]);
    }
  }

  #review(context: Context): readonly string[] {
    const { keyspace, partition } = context;
    const { doctor } = context.policies;
    const { effectCount } = keyspace;
    const { self, configuration } = partition.raft;
    const nodeIds = [self, ...peersOf(configuration, self)];
    try {
      doctor.copies.noteDatabases(keyspace.committed);
      doctor.mixed.review(keyspace, partition.ready);
      return doctor.stuck.review(keyspace, partition.ready, nodeIds);
    } catch (thrown) {
      this.#options.onBug(context, thrown, effectCount);
      return [];
    }
  }
}
