import { isIPv4, isIPv6 } from 'node:net';
import { isLoopback, joinAddress, splitAddress, withoutBrackets } from '../../base/address.ts';
import { parsePeers } from '../../config/config.ts';
import { refusal } from './draft.ts';

/* The nodes' IDs and addresses. The setting `peers` is their only record. */

export interface Member {
  readonly id: number;
  /** A result of `parseHost`. */
  readonly host: string;
  /** As `peers` spells it, because nodes compare these addresses as text. */
  readonly peerAddress: string;
}

const defaultPeerPort = 17_379;

export function membersOf(peers: string): readonly Member[] {
  return [...parsePeers(peers)]
    .map(([id, peerAddress]) => ({
      id,
      peerAddress,
      host: parseHost(splitAddress(peerAddress).host),
    }))
    .sort((left, right) => left.id - right.id);
}

export function peersOf(members: readonly Member[]): string {
  return members.map(({ id, peerAddress }) => `${id}=${peerAddress}`).join(',');
}

/**
 * Returns the members for the command's arguments. A known address keeps its ID. New addresses take
 * over the IDs of the omitted ones, in order, or else get the lowest free IDs.
 */
export function chooseMembers(
  known: readonly Member[],
  args: readonly string[],
  { isRestore = false } = {},
): readonly Member[] {
  if (known.length === 0 && ![1, 3, 5].includes(args.length)) {
    const example = 'as in "fencepost cluster setup 10.0.0.1 10.0.0.2 10.0.0.3"';
    throw refusal(`this folder has no cluster yet: give one, three or five addresses, ${example}`);
  }
  if (args.length === 0) return known;
  const present = `this folder has ${known.map(({ id, host }) => `${id}=${host}`).join(' ')}`;
  if (args.length < known.length - 1 && !isRestore) {
    throw refusal(`list every node, and remove only one at a time; ${present}`);
  }
  const given = args.map((argument) => {
    const [, id, address = argument] = /^([1-9]\d*)=(.*)$/.exec(argument) ?? [];
    const host = parseHost(address);
    return { host, id: id ? Number(id) : known.find((each) => each.host === host)?.id };
  });
  refuseMixedLoopback(given.map(({ host }) => host));
  const taken = given.flatMap(({ id }) => id ?? []);
  refuseRepeats([...given.map(({ host }) => host), ...taken.map((id) => `node ${id}`)]);
  const omitted = known.map(({ id }) => id).filter((id) => !taken.includes(id));
  // This may be meant as a second cluster, or as a further node for a cluster of one.
  if (known.length > 0 && taken.length === 0) {
    throw refusal(`to replace every address, write ID=ADDRESS; ${present}`);
  }
  const newCount = given.length - taken.length;
  if (newCount > 0 && omitted.length > 0 && newCount !== omitted.length) {
    throw refusal(`can't tell which node is replaced: write ID=ADDRESS for new ones; ${present}`);
  }
  const unused = given.map((_, at) => at + 1).filter((id) => !taken.includes(id));
  const free = omitted.length > 0 ? omitted : unused;
  return given
    .map(({ host, id = free.shift() ?? 0 }) => memberAt(id, host, known))
    .sort((left, right) => left.id - right.id);
}

/** Returns an IP address or host name in its usual spelling, which is safe in a shell. */
export function parseHost(text: string): string {
  const bare = withoutBrackets(text);
  const isSix = isIPv6(bare) && !bare.includes('%');
  const host = isSix ? new URL(`http://[${bare}]`).hostname.slice(1, -1) : text.toLowerCase();
  if (host === '::' || host === '0.0.0.0') throw refusal(`${host} isn't one machine's address`);
  if (isSix || isIPv4(host) || isHostName(host)) return host;
  throw refusal(`'${text}' isn't an IP address or a host name, such as 10.0.0.1 or a.example`);
}

function refuseRepeats(names: readonly string[]): void {
  const repeated = names.find((name, at) => names.indexOf(name) !== at);
  if (repeated !== undefined) throw refusal(`${repeated} is listed twice`);
}

function refuseMixedLoopback(hosts: readonly string[]): void {
  const local = hosts.find(isLoopback);
  if (local === undefined || hosts.every(isLoopback)) return;
  throw refusal(`the other machines can't reach ${local}; give that machine's network address`);
}

function memberAt(id: number, host: string, known: readonly Member[]): Member {
  const before = known.find((each) => each.id === id);
  if (before?.host === host) return before;
  const model = before ?? known[0];
  const port = model === undefined ? defaultPeerPort : splitAddress(model.peerAddress).port;
  return { id, host, peerAddress: joinAddress(host, port) };
}

function isHostName(host: string): boolean {
  // For example 10.0.03, which a resolver would accept, or 10.0.0.l.
  const isMistypedAddress = /(^|\.)\d+$|^(\d+\.){3}[^.]*$/.test(host);
  const isLabel = (label: string) => /^(?!-)[a-z\d-]{1,63}(?<!-)$/.test(label);
  return !isMistypedAddress && host.length <= 253 && host.split('.').every(isLabel);
}
