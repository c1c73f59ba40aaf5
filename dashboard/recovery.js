import { lockUrl } from './databases.js';
import { clientText, count, plural, shortText, wholeSeconds } from './format.js';
import { html } from './html.js';

/**
 * @import { RecoveryState, RefusedClient, RefusedLock } from '../src/inspection/lock-details.ts'
 */

/**
 * Returns the state as it is this much later, so that its times advance between two responses.
 *
 * @param {RecoveryState | null | undefined} recovery
 * @param {number} ageMs
 * @returns {RecoveryState | undefined}
 */
export function findAged(recovery, ageMs) {
  if (!recovery) return undefined;
  const less = (/** @type {number} */ ms) => Math.max(0, ms - ageMs);
  return {
    ...recovery,
    elapsedMs: recovery.elapsedMs + ageMs,
    leftMs: less(recovery.leftMs),
    firstMinuteLeftMs: less(recovery.firstMinuteLeftMs),
    periodLeftMs: less(recovery.periodLeftMs),
    locks: recovery.locks.map((lock) => ({ ...lock, leftMs: less(lock.leftMs) })),
  };
}

/**
 * Whether the period may refuse the command of `Example`, which asks for a minute. The server adds
 * its margin to that.
 *
 * @param {RecoveryState | null | undefined} recovery
 */
export function refusesExample(recovery) {
  return recovery ? recovery.elapsedMs < 120_000 : false;
}

/**
 * Explains the period at the top of every page.
 *
 * @param {{ recovery: RecoveryState }} props
 */
export function RecoveryNotice({ recovery }) {
  const { elapsedMs, leftMs, firstMinuteLeftMs, periodLeftMs } = recovery;
  return html`
    <div class="recovery">
      <p>
        <b>A recovery period began ${wholeSeconds(elapsedMs)} ago</b>, after a restore or another
        start from old data. A worker may still hold a lock that the server doesn’t know.
      </p>
      <ul>
        ${
          firstMinuteLeftMs > 0 &&
          html`
            <li>
              The server refuses all new locks and most other writes for
              another ${timeLeft(firstMinuteLeftMs)}.
            </li>
          `
        }
        ${
          leftMs > firstMinuteLeftMs &&
          html`<li>All locks that it has refused so far are allowed in ${timeLeft(leftMs)}.</li>`
        }
        <li>
          For up to ${wholeSeconds(periodLeftMs)}, it refuses a new lock whose time to live is
          longer than the time since the recovery.
        </li>
        <li>
          If no holder from before the recovery is left, end the period
          with <code>fencepost cluster end-recovery</code>.
        </li>
      </ul>
    </div>
  `;
}

/**
 * Lists locks that the period refuses. Most have no holder, so the other tables can't show them.
 *
 * @param {{ locks: readonly RefusedLock[] }} props
 */
export function RefusedTable({ locks }) {
  return html`
    <table class="locks refusals">
      <caption>Refused by the recovery period</caption>
      <thead>
        <tr>
          <th scope="col">Name</th>
          <th scope="col" class="db number">Database</th>
          <th scope="col" class="holder">Blocked clients</th>
          <th scope="col" class="refused number">Refusals</th>
          <th scope="col" class="waiting number">Waiting</th>
          <th scope="col" class="age number">Allowed in</th>
        </tr>
      </thead>
      <tbody>${locks.map(row)}</tbody>
    </table>
  `;
}

/** @param {RefusedLock} lock */
function row({ name, db, refusedClients, refusals, waiters, leftMs }) {
  const clients = refusedClients.map(({ clientName, clientHost }) => clientName || clientHost);
  return html`
    <tr key=${`${db} ${name}`} class="troubled">
      <th scope="row"><a class="name" href=${lockUrl(name, db)}>${shortText(name)}</a></th>
      <td class="db number" data-label="database">${db}</td>
      <td class="holder"><span class="code">${clients.map(shortText).join(', ')}</span></td>
      <td class="refused number" data-label="refusals">${count(refusals)}</td>
      <td class="waiting number" data-label="waiting">${waiters > 0 && count(waiters)}</td>
      <td class="age number" data-label="allowed in">${timeLeft(leftMs)}</td>
    </tr>
  `;
}

/**
 * Says on a lock's page why the period refuses it, and for how long.
 *
 * @param {{ recovery: RecoveryState }} props its `locks` have this lock if it has been refused
 */
export function LockRefusal({ recovery }) {
  const { elapsedMs, firstMinuteLeftMs } = recovery;
  const leftMs = recovery.locks[0]?.leftMs ?? firstMinuteLeftMs;
  const rule =
    leftMs > 0
      ? html`<b>The recovery period refuses this lock for another ${timeLeft(leftMs)}</b>`
      : `The recovery period allows this lock only with a time to live of less than
          ${wholeSeconds(elapsedMs)}`;
  return html`
    <p class="refusal">
      ${rule}, because a worker from before the recovery may still hold it.
      ${leftMs > 0 && ' A request with a longer time to live may have to wait longer.'}
    </p>
  `;
}

/**
 * Names the clients that the period has refused.
 *
 * @param {RefusedLock} lock
 */
export function refusedText({ refusals, refusedClients }) {
  const clients = refusedClients.map(refusedClientText).join(', ');
  return `The recovery period has refused ${plural(refusals, 'request')}: ${clients}.`;
}

/** @param {RefusedClient} client */
function refusedClientText({ clientName, clientHost, clientUser, count }) {
  const client = clientText(clientName && shortText(clientName), clientHost, clientUser);
  return `${client} (${plural(count, 'time')})`;
}

/**
 * Rounds up, so that no lock seems allowed too early.
 *
 * @param {number} ms
 */
function timeLeft(ms) {
  return wholeSeconds(1_000 * Math.ceil(ms / 1_000));
}
