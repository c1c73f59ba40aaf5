import { lockUrl } from './databases.js';
import { count, holderName, plural, shortText, wholeSeconds } from './format.js';
import { html } from './html.js';
import { isKept } from './minimum-hold.js';
import { TimeLeft } from './time-left.js';

/**
 * @import { HolderDetails, LockDetails } from '../src/inspection/lock-details.ts'
 * @typedef {LockDetails & { db: number }} Row
 */

const unknown = html`<span class="quiet">unknown</span>`;

const modeNames = { shared: 'shared', limit: 'semaphore' };

const connectionLevels = { open: 'good', closed: 'bad', unknown: 'unknown' };

/**
 * Shows for each lock who holds it, whether that client is connected, and who is blocked.
 *
 * @param {{ locks: readonly Row[], ageMs: number, showsDb?: boolean }} props
 */
export function LockTable({ locks, ageMs, showsDb = false }) {
  return html`
    <table class="locks">
      <thead>
        <tr>
          <th scope="col">Name</th>
          ${showsDb && html`<th scope="col" class="db number">Database</th>`}
          <th scope="col" class="holder">Holder</th>
          <th scope="col" class="connection">Connection</th>
          <th scope="col" class="age number">Held for</th>
          <th scope="col" class="refused number">Refusals</th>
          <th scope="col" class="waiting number">Waiting</th>
          <th scope="col" class="left">Time left</th>
        </tr>
      </thead>
      <tbody>${locks.map((lock) => row(lock, ageMs, showsDb))}</tbody>
    </table>
  `;
}

/**
 * A phone has no room for the heads of the columns, so it shows the `data-label` of each cell.
 *
 * @param {Row} lock
 * @param {number} ageMs
 * @param {boolean} showsDb
 */
function row(lock, ageMs, showsDb) {
  const { name, db, holders, holderCount = holders.length, waiters } = lock;
  const holder = holders.find(isClosed) ?? holders[0];
  const others = holderCount > 1 ? ` and ${plural(holderCount - 1, 'other')}` : '';
  const heldMs = heldMsOf(lock);
  return html`
    <tr key=${`${db} ${name}`} class=${troubleOf(lock)}>
      <th scope="row">
        <a class="name" href=${lockUrl(name, db)}>${shortText(name)}</a>
        ${lock.mode && lock.mode !== 'exclusive' && html` <small>${modeNames[lock.mode]}</small>`}
        ${isStuck(lock) && html` <small class="danger">stuck</small>`}
      </th>
      ${showsDb && html`<td class="db number" data-label="database">${db}</td>`}
      <td class="holder"><span class="code">${holder && holderName(holder)}</span>${others}</td>
      <td class="connection">
        ${holder && html`<${Connection} holder=${holder} />`}
        ${holder && mayHaveReconnected(holder) && html`<small>same name is open</small>`}
        ${holder && isKept(holder) && html`<small>kept on purpose</small>`}
      </td>
      <td class="age number" data-label="held">
        ${heldMs < 0 ? unknown : wholeSeconds(heldMs + ageMs)}
      </td>
      <td class="refused number" data-label="refusals">${refusalsOf(lock)}</td>
      <td class="waiting number" data-label="waiting">${waiters > 0 && count(waiters)}</td>
      <td class="left"><${TimeLeft} ttlMs=${lock.ttlMs} ageMs=${ageMs} /></td>
    </tr>
  `;
}

/**
 * After a failover, the count covers only a part of the lease.
 *
 * @param {LockDetails} lock
 */
function refusalsOf({ refusals, refusalsKnownMs }) {
  const isComplete = refusalsKnownMs === null;
  if (!refusals) return isComplete ? null : unknown;
  return isComplete ? count(refusals) : `≥ ${count(refusals)}`;
}

/**
 * Shows the state of a holder's connection as a mark and a word, or with `text` in its place.
 *
 * @param {{ holder: HolderDetails, text?: string }} props
 */
export function Connection({ holder, text = holder.connection }) {
  if (isKept(holder)) return html`<span class="state good">${text}</span>`;
  const level = mayHaveReconnected(holder) ? 'warning' : connectionLevels[holder.connection];
  return html`<span class=${`state ${level}`}>${text}</span>`;
}

/**
 * Returns the CSS class that gives the bars of a lock their color.
 *
 * @param {LockDetails} lock
 */
export function troubleOf(lock) {
  if (isStuck(lock)) return 'stuck';
  if (lock.holders.every(isKept)) return '';
  const hasBlocked = lock.refusals > 0 || lock.blockedMs !== null;
  return hasBlocked || lock.holders.some(isClosed) ? 'troubled' : '';
}

/**
 * Only the doctor calls a lock stuck: a closed connection doesn't prove that the work has stopped.
 *
 * @param {LockDetails} lock
 */
export function isStuck({ findings }) {
  return findings.some(({ kind }) => kind === 'stuck-lock');
}

/**
 * Whether the holder's connection has closed although the holder should still release the lock.
 *
 * @param {HolderDetails} holder
 */
export function isClosed(holder) {
  return holder.connection === 'closed' && !isKept(holder);
}

/**
 * Whether the holder's connection has closed, but one with its name and host is open.
 *
 * @param {HolderDetails} holder
 */
export function mayHaveReconnected(holder) {
  return isClosed(holder) && holder.sameNameCount > 0;
}

/**
 * Returns the age of the oldest lease, or -1 if it is unknown.
 *
 * @param {LockDetails} lock
 */
export function heldMsOf({ holders }) {
  return holders.reduce((oldestMs, { heldMs }) => Math.max(oldestMs, heldMs ?? -1), -1);
}

/**
 * A row of buttons, of which one is pressed.
 *
 * @template {string} Value
 * @param {{
 *   label: string,
 *   choices: Readonly<Record<Value, string>>,
 *   value: Value,
 *   onSelect: (value: string) => void,
 * }} props
 */
export function Choices({ label, choices, value, onSelect }) {
  return html`
    <div class="choices" role="group" aria-label=${label}>
      ${Object.entries(choices).map(
        ([each, text]) => html`
          <button
            type="button"
            value=${each}
            aria-pressed=${each === value}
            onClick=${() => onSelect(each)}
          >
            ${text}
          </button>
        `,
      )}
    </div>
  `;
}
