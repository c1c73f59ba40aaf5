import { splitAddress } from '../../base/address.ts';
import { type ByteString, truncate } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { array, bulk, integer, map, NULL, ownError, type Reply } from '../../resp/reply.ts';
import { NOT_AN_INTEGER } from '../arguments.ts';
import { type Command, NO_KEYS, wrongArity } from '../command.ts';
import type { SessionPort } from '../context.ts';
import { administer } from '../server/fencepost.ts';

/*
 * Finds out whether the holders of locks are still connected. A lease records the address and the
 * name of its client, but not its node, so every node looks among its own connections. It answers
 * with `numberCount` numbers for each holder.
 */

/** What a node knows of a holder's connection. The later ones count more, and `open` the most. */
const states = ['absent', 'closed', 'http', 'open'] as const;

/** The index in `states`, the time since the close or the last request, and the namesakes. */
const numberCount = 3;

/** The arguments for each holder: its address, its name, and how long it has held its lease. */
const argumentCount = 3;

/** Covers the time between reading a lease and asking about its holder. */
const slackMs = 2_000;

/** `KCLIENTS address name held-ms [address name held-ms ...]` */
export const kclients: Command = {
  name: 'kclients',
  arity: -4,
  flags: ['readonly', 'noscript', 'no_multi'],
  keys: NO_KEYS,
  tips: ['nondeterministic_output'],
  group: 'lease',
  since: 'fencepost 0.5.0',
  summary: 'Returns whether the holders reported by KGET are still connected to any node.',
  complexity: 'O(N+M), where N is the number of holders and M the number of connections',
  arguments: [
    {
      name: 'holder',
      type: 'block',
      multiple: true,
      arguments: [
        { name: 'client-address', type: 'string' },
        { name: 'client-name', type: 'string' },
        { name: 'held-ms', type: 'integer' },
      ],
    },
  ],
  runs: 'session',
  execute(context, [, ...args]) {
    if (args.length % argumentCount !== 0) return wrongArity('kclients');
    if (args.length > argumentCount * limits.listedHolderCountMax) return TOO_MANY_HOLDERS;
    const isTime = (text: ByteString, at: number): boolean =>
      at % argumentCount !== 2 || /^\d{1,15}$/.test(text);
    if (!args.every(isTime)) return NOT_AN_INTEGER;
    return administer(context, { kind: 'find-connections', args });
  },
};

export const TOO_MANY_HOLDERS = ownError(
  'count',
  `ERR too many holders; name at most ${limits.listedHolderCountMax}, or try again`,
);

/** One moment on both clocks. Ages use the monotonic one, because the wall clock can jump. */
export interface Moment {
  readonly nowMs: number;
  readonly wallMs: number;
}

/** The monotonic times of a connection that has closed. */
export interface ClosedConnection {
  readonly acceptedMs: number;
  readonly closedMs: number;
}

/** The connections that one node has, or has had. */
export interface OwnConnections extends Moment {
  readonly sessions: Iterable<SessionPort>;
  findClosed(address: string): ClosedConnection | undefined;
  hasServedHttp(address: string): boolean;
}

/** Returns one node's answer to the arguments of KCLIENTS. */
export function sightHolders(own: OwnConnections, args: readonly ByteString[]): readonly number[] {
  const byAddress = new Map<string, SessionPort>();
  const nameCounts = new Map<ByteString, number>();
  for (const session of own.sessions) {
    // Linux may give one local port to a client's connections to two ports.
    if (session.isInternal && byAddress.has(session.peerAddress)) continue;
    byAddress.set(session.peerAddress, session);
    if (session.name === '') continue;
    const id = idOfName(session.peerAddress, session.name);
    nameCounts.set(id, (nameCounts.get(id) ?? 0) + 1);
  }
  const numbers: number[] = [];
  for (let at = 0; at < args.length; at += argumentCount) {
    const [address = '', name = '', heldMs] = args.slice(at, at + argumentCount);
    const grantedAtMs = own.nowMs - Number(heldMs);
    const [state, ageMs] = stateOf(own, address, byAddress.get(address), grantedAtMs);
    const sinceMs = Math.max(0, Math.round(ageMs));
    numbers.push(states.indexOf(state), sinceMs, nameCounts.get(idOfName(address, name)) ?? 0);
  }
  return numbers;
}

/** Returns the state, and the time since the connection's last request or since its close. */
function stateOf(
  own: OwnConnections,
  address: string,
  session: SessionPort | undefined,
  grantedAtMs: number,
): readonly [(typeof states)[number], number] {
  // An open socket of a proxy says nothing about an HTTP client.
  const isHttp = session?.isInternal === true;
  // A connection that is younger than the lease has only got the same port.
  if (session !== undefined && !isHttp && session.acceptedMs <= grantedAtMs + slackMs) {
    return ['open', own.wallMs - session.lastActiveAtMs];
  }
  const last = own.findClosed(address);
  if (last !== undefined && last.acceptedMs <= grantedAtMs + slackMs) {
    return ['closed', own.nowMs - last.closedMs];
  }
  return [isHttp || own.hasServedHttp(address) ? 'http' : 'absent', 0];
}

function idOfName(address: string, name: ByteString): ByteString {
  return `${splitAddress(address).host} ${truncate(name, limits.forwardedNameBytesMax)}`;
}

/**
 * Combines the answers of the nodes. A connection counts as closed only if all nodes have answered,
 * because a node that is cut off may still have it.
 */
export function holdersReply(
  args: readonly ByteString[],
  answers: readonly (readonly number[])[],
  silentIds: readonly number[],
): Reply {
  const holders = Array.from({ length: args.length / argumentCount }, (_, at) => {
    const all = answers.map((numbers) => numbers.slice(numberCount * at, numberCount * (at + 1)));
    const [index = 0, sinceMs = 0] = all.reduce((one, other) =>
      (other[0] ?? 0) > (one[0] ?? 0) ? other : one,
    );
    const state = states[index];
    const isUnknown = state === 'http' || silentIds.length > 0;
    const nameCount = all.reduce((sum, [, , count = 0]) => sum + count, 0);
    return map({
      connection: bulk(state === 'open' ? state : isUnknown ? 'unknown' : 'closed'),
      'idle-ms': state === 'open' ? integer(sinceMs) : NULL,
      'closed-ms': state === 'closed' ? integer(sinceMs) : NULL,
      'same-name-count': integer(nameCount),
      'over-http': integer(Number(state === 'http')),
      'silent-nodes': bulk(silentIds.join(' ')),
    });
  });
  return array(holders);
}
