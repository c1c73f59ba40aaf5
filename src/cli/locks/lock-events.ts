import { formatDuration } from '../../base/duration-text.ts';
import { findMinimumHoldMs } from '../../base/minimum-hold.ts';
import type { HolderInfo } from '../../client/lock-info.ts';
import type { HistoryEvent } from '../../inspection/lock-history.ts';
import { nameCell } from '../output.ts';

export function eventCells(event: HistoryEvent): readonly (string | number | null)[] {
  const { timeMs, token, owner, count = 0, reason } = event;
  const forcedBy = event.forcedByName || addressOf(event.forcedByAddress, event.forcedByUser);
  const forced = `by ${forcedBy}${reason ? `: ${reason}` : ''}`;
  const actor =
    event.actorName || (event.actorAddress && addressOf(event.actorAddress, event.actorUser));
  const others = [count > 1 && `${count} times`, actor && `by ${actor}`].filter(Boolean).join(', ');
  const holdMs = event.event === 'expired' ? findMinimumHoldMs(owner) : undefined;
  const kept = holdMs && `on purpose if the job took less than ${formatDuration(holdMs)}`;
  const details = event.event === 'forced' ? forced : kept || others;
  const time = new Date(timeMs).toISOString();
  return [time, event.event, token, nameCell(owner), clientOf(event), details];
}

/** Describes a client by its address, and by its name unless that is part of the owner. */
export function clientOf({
  owner,
  clientName,
  clientAddress,
  clientUser,
}: Pick<HolderInfo, 'owner' | 'clientName' | 'clientAddress' | 'clientUser'>): string {
  const isKnown = !clientName || owner?.startsWith(clientName);
  return [isKnown ? '' : clientName, addressOf(clientAddress, clientUser)]
    .filter(Boolean)
    .join(' ');
}

/** Returns the address of a client, preceded by its user unless that is `default`. */
function addressOf(address: string | null = '', user: string | null = ''): string | null {
  return !user || user === 'default' ? address : `${user}@${address}`;
}
