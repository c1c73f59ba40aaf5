import { formatDuration } from '../../base/duration-text.ts';
import { displayText, encodeText } from '../../base/lossless-text.ts';
import { forceCommand } from '../../base/pasted-commands.ts';
import type { HolderInfo, LockInfo } from '../../client/lock-info.ts';
import type { HolderDetails, LockDetails } from '../../inspection/lock-details.ts';
import { isKept } from '../../inspection/lock-sentences.ts';
import { escapeControls, formatTable, nameCell } from '../output.ts';
import { clientOf } from './lock-events.ts';

/* Shows who holds a lock, whether that holder is alive, and who is blocked. */

export type SortedLock = LockDetails & { readonly db: number };

/** A lock with more holders gets a table. */
const describedHolderCountMax = 3;

/** The databases of a Redlock list's copies, and the command that releases them all. */
interface Spread {
  readonly text: string;
  readonly force: string;
}

/** Returns the text of `fencepost get`. */
export function describeLock(
  lock: LockDetails,
  db: number,
  serverSuffix = '',
  spread?: Spread,
): string {
  const { holders, blockedText, findings } = lock;
  const blocked = [
    ...(spread ? [['copies', `In ${spread.text}. This is the one in database ${db}.`]] : []),
    ['blocked', blockedText],
    ...findings.map(({ kind, message }) => ['doctor', `${kind}: ${message}`]),
  ];
  if (holders.length > describedHolderCountMax) {
    const table = formatTable(['HOLDER', ...holderHeads, 'OWNER'], holders.map(holderRow));
    return `${table}${formatFields(blocked)}`;
  }
  const parts = holders.map((holder) =>
    formatFields(holderFields(lock, holder, { db, serverSuffix }, spread)),
  );
  const table = formatTable(lockHeads, lockRows(lock)).trimEnd();
  return `${[...parts, formatFields(blocked)].join('\n')}\n\n${table}`;
}

export const lockHeads = ['LOCK', 'TOKEN', 'HELD FOR', 'EXPIRES IN', 'WAITING', 'OWNER', 'CLIENT'];

/** Returns a row for each holder. */
export function lockRows({ name, waiters, holders }: LockInfo): (string | number | null)[][] {
  return holders.map((holder: HolderInfo) => [
    nameCell(name),
    holder.token,
    holder.heldMs === null ? null : formatDuration(holder.heldMs),
    holder.ttlMs < 0 ? 'never' : formatDuration(holder.ttlMs),
    waiters,
    nameCell(holder.owner),
    clientOf(holder),
  ]);
}

export const detailHeads = [
  'LOCK',
  'DB',
  'HOLDER',
  'CONNECTION',
  'HELD FOR',
  'EXTENDED',
  'EXPIRES IN',
  'TOKEN',
  'REFUSED',
  'WAITING',
  'DOCTOR',
];

const holderHeads = detailHeads.slice(3, 8);

/** Returns a row of `fencepost locks --sort` for each holder. */
export function detailRows(lock: SortedLock): (string | number | null)[][] {
  const { name, holders, refusals, refusalsKnownMs, waiters, findings } = lock;
  const refused = `${refusals}${refusalsKnownMs === null ? '' : '+'}`;
  const kinds = [...new Set(findings.map(({ kind }) => kind))].join(',');
  return holders.map((holder) => [
    nameCell(name),
    lock.db,
    ...holderRow(holder).slice(0, -1),
    refused,
    waiters,
    kinds,
  ]);
}

function holderRow(holder: HolderDetails): (string | number | null)[] {
  const { clientName, clientAddress, connection, sameNameCount, heldMs, ttlMs } = holder;
  const hasNamesake = connection !== 'open' && sameNameCount > 0;
  const state = hasNamesake ? `${connection}, but name online` : connection;
  return [
    nameCell(clientName || clientAddress),
    isKept(holder) ? `${connection}, kept on purpose` : state,
    heldMs === null ? null : formatDuration(heldMs),
    extendedCell(holder),
    ttlMs < 0 ? 'never' : formatDuration(ttlMs),
    holder.token,
    nameCell(holder.owner),
  ];
}

function extendedCell({ extendedMs, extendedBy, extensionsKnownMs }: HolderDetails): string {
  const by = extendedBy === null ? '' : ' by another';
  if (extendedMs !== null) return `${formatDuration(extendedMs)} ago${by}`;
  if (extensionsKnownMs === null) return 'never';
  return extensionsKnownMs === 0 ? 'unknown' : `not for ${formatDuration(extensionsKnownMs)}`;
}

function holderFields(
  { name, mode, holdCount }: LockDetails,
  holder: HolderDetails,
  { db, serverSuffix }: { readonly db: number; readonly serverSuffix: string },
  spread: Spread | undefined,
): readonly (readonly string[])[] {
  const { clientName, clientAddress, clientUser, owner, token } = holder;
  const client = [
    clientName ? displayText(clientName) : 'a client without a name',
    clientAddress && `at ${clientAddress}`,
    clientUser && clientUser !== 'default' && `as user ${displayText(clientUser)}`,
  ];
  const bytesOf = (text: string): string => encodeText(text).toString('latin1');
  const isShared = owner !== null && mode !== 'exclusive';
  const target = { db, key: bytesOf(name), token };
  return [
    ['holder', client.filter(Boolean).join(' ')],
    ...(holdCount === undefined ? [] : [['holds', holdCountText(holdCount)]]),
    ['alive?', holder.connectionText],
    ['', holder.extensionText],
    [
      isKept(holder) ? 'to free' : 'if dead',
      spread?.force ?? forceCommand(target, isShared ? bytesOf(owner) : undefined) + serverSuffix,
    ],
  ];
}

function holdCountText(count: number): string {
  // Other hashes contain numbers too, and the server can't tell them from a lock.
  return `The hold count is ${count}, if this hash is a reentrant lock.`;
}

function formatFields(fields: readonly (readonly string[])[]): string {
  return fields.map(([label = '', text = '']) => label.padEnd(9) + escapeControls(text)).join('\n');
}
