import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';

/*
 * A lease records the address of its holder, and an address doesn't identify a connection: a
 * machine uses one local port for connections to several nodes at once, and again later. A
 * connection is identified by its address, its node and the time for which it was open. So every
 * node reports on the address of an overdue lease, and the leader compares the reports.
 */

/** What one node knows about its latest connection from an address. Times are Unix times. */
export type Sighting =
  | { readonly kind: 'open' }
  | { readonly kind: 'closed'; readonly openedAtMs: number; readonly closedAtMs: number }
  /** None is open. The node has had none, has forgotten it, or has restarted. */
  | { readonly kind: 'absent' };

export interface ConnectionReport {
  readonly nodeId: number;
  /** By address. */
  readonly sightings: ReadonlyMap<string, Sighting>;
}

/**
 * Returns when the connection that acquired a lease has closed; undefined unless that is certain.
 *
 * @param sightings one for each node of the cluster; undefined if the node hasn't reported
 * @param grantedAtMs a Unix time
 */
export function findClosedAtMs(
  sightings: readonly (Sighting | undefined)[],
  grantedAtMs: number,
): number | undefined {
  const slackMs = limits.stuckRoundMs;
  let latestMs: number | undefined;
  for (const sighting of sightings) {
    // The holder may be connected to this node, even if the leader can't reach it.
    if (sighting === undefined || sighting.kind === 'open') return undefined;
    if (sighting.kind === 'absent') continue;
    // An earlier or later connection has had the same port. The clocks of nodes differ slightly.
    if (sighting.closedAtMs < grantedAtMs - slackMs) continue;
    if (sighting.openedAtMs > grantedAtMs + slackMs) continue;
    latestMs = Math.max(latestMs ?? 0, sighting.closedAtMs);
  }
  return latestMs;
}

/**
 * Returns the arguments of KDOCTOR: pairs of an address and a sighting, after `node` and its id.
 */
export function encodeReport({ nodeId, sightings }: ConnectionReport): readonly ByteString[] {
  const pairs = [...sightings].flatMap(([address, sighting]) => [address, textOf(sighting)]);
  return ['node', String(nodeId), ...pairs];
}

export function decodeReport(args: readonly ByteString[]): ConnectionReport {
  const sightings = new Map<string, Sighting>();
  for (let at = 2; at < args.length; at += 2) {
    const [name = '', text = ''] = args.slice(at, at + 2);
    sightings.set(name, sightingOf(text));
  }
  return { nodeId: Number(args[1]), sightings };
}

function textOf(sighting: Sighting): ByteString {
  if (sighting.kind === 'closed') return `${sighting.openedAtMs} ${sighting.closedAtMs}`;
  return sighting.kind === 'open' ? '0' : 'absent';
}

function sightingOf(text: ByteString): Sighting {
  if (text === '0') return { kind: 'open' };
  const [opened, closed] = text.split(' ');
  if (closed === undefined) return { kind: 'absent' };
  return { kind: 'closed', openedAtMs: Number(opened), closedAtMs: Number(closed) };
}
