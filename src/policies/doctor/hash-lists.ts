import { splitAddress } from '../../base/address.ts';
import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { RecentMap } from '../../base/recent-map.ts';
import { isKeyEffect, keyOf } from '../../keyspace/effect.ts';
import { grantedAtMs, holderOf } from '../../keyspace/grant.ts';
import type { PolicyContext } from '../context.ts';
import { sameAttemptMs } from './copies.ts';
import { ownersOf } from './owners.ts';
import type { RedlockReport } from './wording.ts';

/**
 * Finds lists that keep their owner in a hash, as MediaWiki does. Hashes have no votes, so the
 * list's second release fails. Its sign is that the script which has just created a hash lock runs
 * again through another node, and only renews it. A client behind a load balancer may do that too.
 */
export class HashLists {
  /** The script that has created each recent hash lock, by the lock's token. */
  readonly #creators = new RecentMap<number, Creator>(limits.refusedLockCountMax);

  /** Called after a script. MediaWiki derives its keys, so only the effects show them. */
  check(
    { keyspace, caller, nodeId }: PolicyContext,
    args: readonly ByteString[],
    firstEffect: number,
  ): RedlockReport | undefined {
    const at = keyspace.effectCount - 1;
    if (at < firstEffect || keyspace.leaseBefore(at)?.type !== 'hash') return undefined;
    const last = keyspace.effects[at];
    if (last === undefined || !isKeyEffect(last)) return undefined;
    const { db, key } = keyOf(last);
    const lease = keyspace.findStored(db, key);
    if (lease === undefined || lease.value.length > limits.lockBytesMax) return undefined;
    const ageMs = keyspace.nowMs - grantedAtMs(lease);
    const run = { script: args[1] ?? '', nodeId, fields: lease.value };
    const first = this.#creators.find(lease.token);
    if (first === undefined && ageMs === 0)
      this.#creators.set(lease.token, run, Math.ceil(run.script.length / limits.lockBytesMax));
    if (first === undefined || first.nodeId === nodeId || ageMs > sameAttemptMs) return undefined;
    if (first.script !== run.script || first.fields !== run.fields) return undefined;
    const { host } = splitAddress(holderOf(lease)?.peerAddress ?? '');
    const isList = host === splitAddress(caller.peerAddress).host && ownersOf(lease).length > 0;
    return isList ? { lease, problem: 'hash', addresses: [] } : undefined;
  }
}

interface Creator {
  readonly script: ByteString;
  readonly nodeId: number;
  readonly fields: ByteString;
}
