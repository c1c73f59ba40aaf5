import { splitAddress } from '../../base/address.ts';
import { type ByteString, truncate } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { RecentMap } from '../../base/recent-map.ts';
import { holderOf, holderTextOf } from '../../keyspace/grant.ts';
import type { Holder, Lease } from '../../keyspace/lease.ts';

/** A program that uses locks. The port isn't part of it, because a pool has many connections. */
export interface Client {
  readonly host: string;
  readonly user: ByteString;
  readonly name: ByteString;
}

/** One connection of a client. */
export interface Sender extends Client {
  readonly address: string;
}

/** In a pool, most releases come through another connection. Each would parse two addresses. */
const hosts = new RecentMap<string, string>(limits.parsedClientCountMax);
const acquirers = new RecentMap<ByteString, Sender>(limits.parsedClientCountMax);

export function senderOf({ peerAddress, account, name }: Holder): Sender {
  return {
    host: hostOf(peerAddress),
    user: account.name,
    name: truncate(name, limits.forwardedNameBytesMax),
    address: peerAddress,
  };
}

/** Returns the connection that acquired the lease; undefined if that is unknown. */
export function findAcquirer(lease: Pick<Lease, 'grant'>): Sender | undefined {
  const text = holderTextOf(lease);
  const known = acquirers.find(text);
  if (known !== undefined) return known;
  const holder = holderOf(lease);
  if (holder === undefined || holder.peerAddress === '') return undefined;
  const sender = senderOf(holder);
  acquirers.set(text, sender, 1);
  return sender;
}

export function clientOf({ host, user, name }: Client): Client {
  return { host, user, name };
}

export function isSameClient(one: Client, other: Client | undefined): boolean {
  return one.host === other?.host && one.name === other.name && one.user === other.user;
}

/** StackExchange.Redis names all programs of a machine alike, unless they choose a name. */
export function hasOwnName({ name }: Pick<Client, 'name'>): boolean {
  return name !== '' && !name.includes('(SE.Redis-v');
}

/** Sharing a host proves nothing: without a name, only the connection identifies a process. */
export function isSameProcess(one: Sender, other: Sender | undefined): boolean {
  return isSameClient(one, other) && (hasOwnName(one) || one.address === other?.address);
}

function hostOf(address: string): string {
  const known = hosts.find(address);
  if (known !== undefined) return known;
  const { host } = splitAddress(address);
  hosts.set(address, host, 1);
  return host;
}
