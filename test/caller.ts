import type { KeyspaceCaller } from '../src/keyspace/lease.ts';

/** Returns a client for `Keyspace.enter`. By default, it has no address, name or author. */
export function callerWith(fields: Partial<KeyspaceCaller> = {}): KeyspaceCaller {
  const account = { name: 'default' };
  return { peerAddress: '', name: '', account, author: '', noTouch: false, ...fields };
}
