import { asciiUpper, type ByteString } from '../base/byte-string.ts';
import type { Command } from '../commands/command.ts';
import { isComparison } from '../commands/keys/set-options.ts';
import type { PeerPort } from '../execution/forwarding-protocol.ts';

/*
 * The rules for a cluster in which a member speaks protocol 10, which has no receipts. Its requests
 * carry no `RequestSequence`, so no log shows whether they ran. If their answers are lost, they are
 * treated like requests whose receipts a snapshot has skipped (`InFlight`): reads are repeated, and
 * writes get UNCERTAIN. Acquisitions are repeated too, because their leases store a request id.
 * When a link breaks, the leader drops such requests, because no fence will follow.
 */

/** Whether every member can apply log entries that contain receipts. */
export function supportsReceipts({ protocolVersion }: PeerPort): boolean {
  return protocolVersion > 10;
}

/**
 * Whether the command acquires a lock only if it is free. Without receipts, it needs a request id:
 * if the lease has the same id, the first attempt acquired it, and a retry returns the same reply.
 */
export function isAcquisition({ name }: Command, args: readonly ByteString[]): boolean {
  if (name === 'klock' || name === 'kmlock' || name === 'setnx') return true;
  return name === 'set' && args.length > 3 && hasNx(args);
}

/**
 * Returns whether SET has the option NX. NX can't be combined with a comparison such as IFEQ, whose
 * argument may itself be "NX".
 */
function hasNx(args: readonly ByteString[]): boolean {
  let found = false;
  for (let at = 3; at < args.length; at += 1) {
    const word = asciiUpper(args[at] ?? '');
    if (isComparison(word)) return false;
    if (word === 'NX') found = true;
  }
  return found;
}
