import type { HolderInfo } from '../../client/lock-info.ts';
import type { HistoryEvent } from '../../inspection/lock-history.ts';
import { nameCell } from '../output.ts';

export function eventCells(event: HistoryEvent): readonly (string | number | null)[] {
  const { timeMs, token, owner, maybeEarlier } = event;
  const details = [detailsOf(event), maybeEarlier && 'possibly earlier'].filter(Boolean).join('; ');
  const time = new Date(timeMs).toISOString();
  return [time, event.event, token, nameCell(owner), clientOf(event), details];
}

/** Scripts read the column of the event, so the details say how a lease has ended. */
function detailsOf(event: HistoryEvent): string {
  const { end, count = 0, reason } = event;
  const forcedBy = event.forcedByName || addressOf(event.forcedByAddress, event.forcedByUser);
  if (end === 'forced') return `by ${forcedBy}${reason ? `: ${reason}` : ''}`;
  if (end === 'kept') return 'kept on purpose, until the end of its minimum hold';
  const actor =
    event.actorName || (event.actorAddress && addressOf(event.actorAddress, event.actorUser));
  const verb = end === 'deleted' || end === 'removed' || end === 'flushed' ? `${end} ` : '';
  return [count > 1 && `${count} times`, actor && `${verb}by ${actor}`].filter(Boolean).join(', ');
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
