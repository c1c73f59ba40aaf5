import {
  clientText,
  duration,
  holderName,
  ownerText,
  plural,
  time,
  wholeSeconds,
} from './format.js';
import { html } from './html.js';
import { isMinimumHold } from './minimum-hold.js';
import { displayText } from './names.js';

/**
 * @import { HistoryEvent } from '../src/inspection/lock-history.ts'
 * @import { HolderInfo } from '../src/client/lock-info.ts'
 */

/**
 * One lease of the lock, from its grant to its end.
 *
 * @typedef {{
 *   id: string,
 *   token: number,
 *   owner: string | null,
 *   clientName: string | null,
 *   clientAddress: string | null,
 *   clientUser: string | null,
 *   startMs: number,
 *   endMs: number,
 *   end: 'held' | 'released' | 'expired' | 'kept' | 'forced' | 'replaced' | 'deleted',
 *   extended: HistoryEvent | undefined,
 *   last: HistoryEvent,
 * }} Grant
 */

/**
 * Converts the events of a lock to grants, the latest one first.
 *
 * @param {readonly HistoryEvent[]} events
 * @param {readonly HolderInfo[]} holders
 * @param {number} ageMs the time since the server sent them
 * @returns {Grant[]}
 */
export function grantsOf(events, holders, ageMs) {
  /** @type {Map<string, Grant>} */
  const grants = new Map();
  const holdersById = new Map(holders.map((holder) => [grantId(holder), holder]));
  for (const event of events) {
    const { token, owner, clientName, clientAddress, clientUser, timeMs } = event;
    const id = grantId(event);
    let grant = grants.get(id);
    if (event.event === 'granted') {
      const holder = holdersById.get(id);
      const heldMs = holder === undefined ? 0 : (holder.heldMs ?? 0) + ageMs;
      grant = {
        id,
        token,
        owner,
        clientName,
        clientAddress,
        clientUser,
        startMs: timeMs,
        endMs: timeMs + heldMs,
        // FLUSHALL deletes a lock without an event.
        end: holder === undefined ? 'deleted' : 'held',
        extended: undefined,
        last: event,
      };
      grants.set(id, grant);
    }
    // The oldest events may be incomplete.
    if (grant === undefined) continue;
    grant.last = event;
    if (event.event === 'extended') grant.extended = event;
    else if (event.event !== 'granted') Object.assign(grant, { end: event.event, endMs: timeMs });
    if (grant.end === 'expired' && isMinimumHold(owner, timeMs - grant.startMs)) grant.end = 'kept';
  }
  return [...grants.values()].reverse();
}

/** @param {{ token: number, owner: string | null }} hold */
export function grantId({ token, owner }) {
  return `${token} ${owner}`;
}

/**
 * Returns a function that converts a time to a position from 0 to 1. The scale is linear while the
 * lock is held. Long times without a holder are shortened, because they would leave no room.
 *
 * @param {readonly Grant[]} grants
 * @param {number} endMs
 */
function scaleOf(grants, endMs) {
  /** Times at which somebody holds the lock. @type {[number, number][]} */
  const spans = [];
  for (const { startMs, ...grant } of [...grants].sort((a, b) => a.startMs - b.startMs)) {
    const last = spans.at(-1);
    if (last !== undefined && startMs <= last[1]) last[1] = Math.max(last[1], grant.endMs);
    else spans.push([startMs, grant.endMs]);
  }
  const heldMs = spans.reduce((sum, [start, end]) => sum + end - start, 0);
  const gapMsMax = Math.max(heldMs, 1) / Math.max(8, spans.length);
  /** Each time with its position on the scale. @type {[number, number][]} */
  const marks = [];
  for (const time of [...spans.flat(), endMs]) {
    const [before, position] = marks.at(-1) ?? [time, 0];
    const isGap = marks.length % 2 === 0;
    const length = Math.max(0, time - before);
    marks.push([time, position + (isGap ? Math.min(length, gapMsMax) : length)]);
  }
  const total = marks.at(-1)?.[1] || 1;
  /** @param {number} time */
  return (time) => {
    const next = marks.findIndex(([mark]) => mark >= time);
    const [after, end] = marks[next] ?? [time, total];
    const [before, start] = marks[next - 1] ?? [after, end];
    const part = after === before ? 1 : (time - before) / (after - before);
    return (start + part * (end - start)) / total;
  };
}

/**
 * Shows each grant as a step: time runs to the right, and tokens increase upwards.
 *
 * @param {{ grants: readonly Grant[] }} props
 */
export function Timeline({ grants }) {
  const isHeld = grants.some(({ end }) => end === 'held');
  const scale = scaleOf(grants, isHeld ? 0 : Date.now());
  return html`
    <ol class="timeline" reversed>
      ${grants.map((grant, at) => {
        const id = `grant-${grant.token}-${at}`;
        const next = grants[at - 1];
        const from = scale(grant.startMs);
        const to = scale(grant.endMs);
        // Several clients can hold a shared lock, and then there are no steps.
        const isStep = next !== undefined && next.startMs > grant.endMs - turnMsMax;
        const bar = { left: percent(from), width: percent(to - from) };
        const step = isStep && { left: percent(to), width: percent(scale(next.startMs) - to) };
        return html`
          <li key=${grant.id} class=${`grant ${grant.end}`}>
            <button type="button" aria-describedby=${id}>
              <span class="token"><span class="hidden">Token </span>${grant.token}</span>
              <span class="track">
                <span class="bar" style=${bar}></span>
                ${step && html`<span class="step" style=${step}></span>`}
              </span>
              <span class="end">${endText(grant)}</span>
              <span class="owner">${holderName(grant)}</span>
            </button>
            <${Details} id=${id} grant=${grant} left=${percent(Math.min(to, 0.6) * 0.6)} />
          </li>
        `;
      })}
    </ol>
  `;
}

/** The times of a release and of the grant that follows at once can differ by this much. */
const turnMsMax = 100;

/** @param {number} part */
function percent(part) {
  return `${(100 * part).toFixed(2)}%`;
}

/** @param {Grant} grant */
function endText({ end, startMs, endMs }) {
  if (end === 'held') return html`<b>held</b> for ${wholeSeconds(endMs - startMs)}`;
  if (end === 'kept') return html`<b>kept</b> for ${duration(endMs - startMs)}`;
  if (end === 'deleted') return html`<b>deleted</b>`;
  return html`<b>${end}</b> after ${duration(endMs - startMs)}`;
}

/** What the words for an end mean. */
const meanings = {
  held: 'The owner still holds the lock.',
  released: 'The owner released the lock.',
  expired: 'The owner neither extended nor released the lock in time.',
  kept: 'The owner kept the lock on purpose, until the end of its --hold-at-least.',
  forced: 'An operator released the lock.',
  replaced: 'A command such as SET gave the lock to another owner.',
  deleted: 'The whole database was deleted (FLUSHALL).',
};

/** @param {{ id: string, grant: Grant, left: string }} props */
function Details({ id, grant, left }) {
  const { owner, startMs, endMs, end, extended, last } = grant;
  const rows = [
    ['Owner', ownerText(owner)],
    ['Client', clientText(grant.clientName, grant.clientAddress, grant.clientUser)],
    ['Granted', time(startMs)],
    [
      'Extended',
      extended && `${plural(extended.count ?? 1, 'time')}, last at ${time(extended.timeMs)}`,
    ],
    ['Ended', end !== 'held' && end !== 'deleted' && time(endMs)],
    ['Reason', last.reason && displayText(last.reason)],
    ['Changed by', clientText(last.actorName, last.actorAddress, last.actorUser)],
    ['Forced by', clientText(last.forcedByName, last.forcedByAddress, last.forcedByUser)],
  ];
  return html`
    <div id=${id} role="tooltip" class="details" style=${{ '--left': left }}>
      <p>${meanings[end]}</p>
      <dl>
        ${rows.map(([name, value]) => value && html`<div><dt>${name}</dt> <dd>${value}</dd></div>`)}
      </dl>
    </div>
  `;
}
