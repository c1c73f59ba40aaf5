import {
  clientText,
  duration,
  holderName,
  ownerText,
  plural,
  shortText,
  time,
  wholeSeconds,
} from './format.js';
import { html } from './html.js';
import { displayText } from './names.js';

/**
 * @import { LeaseRecord } from '../src/inspection/lock-details.ts'
 * @typedef {LeaseRecord & { startMs: number, endMs: number }} Grant
 */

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
 * @param {{ leases: readonly LeaseRecord[], ageMs: number }} props `ageMs` is the time since the
 *   server sent the leases
 */
export function Timeline({ leases, ageMs }) {
  const grants = leases.map((lease) => {
    const lengthMs = (lease.heldMs ?? 0) + (lease.end === 'held' ? ageMs : 0);
    return { ...lease, startMs: lease.grantedMs, endMs: lease.grantedMs + lengthMs };
  });
  const isHeld = grants.some(({ end }) => end === 'held');
  const scale = scaleOf(grants, isHeld ? 0 : Date.now());
  return html`
    <ol class="timeline" reversed>
      ${grants.map((grant, at) => {
        const id = `grant-${grant.token}-${at}`;
        const next = grants[at - 1];
        // A reader can return with the same token.
        const turn = grants
          .slice(at)
          .filter((it) => it.token === grant.token && it.owner === grant.owner).length;
        const from = scale(grant.startMs);
        const to = scale(grant.endMs);
        // Several clients can hold a shared lock, and then there are no steps.
        const isStep = next !== undefined && next.startMs > grant.endMs - turnMsMax;
        const bar = { left: percent(from), width: percent(to - from) };
        const step = isStep && { left: percent(to), width: percent(scale(next.startMs) - to) };
        return html`
          <li key=${`${grant.token} ${grant.owner} ${turn}`} class=${`grant ${grant.end}`}>
            <button type="button" aria-describedby=${id}>
              <span class="token"><span class="hidden">Token </span>${grant.token}</span>
              <span class="track">
                <span class="bar" style=${bar}></span>
                ${step && html`<span class="step" style=${step}></span>`}
              </span>
              <span class="end">
                ${endText(grant)}
                ${grant.ending?.reason && html`<q>${displayText(grant.ending.reason)}</q>`}
              </span>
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
function endText({ end, ending, startMs, endMs }) {
  if (end === 'held') return html`<b>held</b> for ${wholeSeconds(endMs - startMs)}`;
  if (ending === null) return html`<b>end unknown</b>`;
  const length = duration(endMs - startMs);
  if (end === 'kept') return html`<b>kept</b> for ${length}`;
  const { forcedByName, forcedByAddress, actorName, actorAddress } = ending;
  const client = forcedByName || forcedByAddress || actorName || actorAddress;
  const actor = end === 'removed' ? 'another connection' : client && shortText(client);
  const by = actor && end !== 'released' && end !== 'expired' ? ` by ${actor}` : '';
  return html`<b>${end}</b>${by} after ${length}`;
}

/** What the words for an end mean. */
const meanings = {
  held: 'The owner still holds the lock.',
  released: 'The owner released the lock.',
  deleted: 'Another client deleted the lock.',
  removed:
    'Another connection with the holder’s name and host removed the lock. It may belong to the ' +
    'holder’s pool, or to another client.',
  expired: 'The owner neither extended nor released the lock in time.',
  kept: 'The owner kept the lock on purpose, until the end of its --hold-at-least.',
  forced: 'An operator released the lock.',
  replaced: 'A command such as SET gave the lock to another owner.',
  flushed: 'FLUSHALL or FLUSHDB deleted the whole database.',
  unknown: 'The server doesn’t say how this lease ended.',
};

/**
 * The history's clock stops during an outage, so earlier events appear too recent.
 *
 * @param {{ timeMs: number, maybeEarlier?: boolean }} event
 */
function timeOf({ timeMs, maybeEarlier }) {
  return `${time(timeMs)}${maybeEarlier ? ' or earlier' : ''}`;
}

/** @param {{ id: string, grant: Grant, left: string }} props */
function Details({ id, grant, left }) {
  const { owner, grantedMs, maybeEarlier, end, extension, ending } = grant;
  const rows = [
    ['Owner', ownerText(owner)],
    ['Client', clientText(grant.clientName, grant.clientAddress, grant.clientUser)],
    ['Granted', timeOf({ timeMs: grantedMs, maybeEarlier })],
    [
      'Extended',
      extension && `${plural(extension.count ?? 1, 'time')}, last at ${timeOf(extension)}`,
    ],
    ['Ended', ending && timeOf(ending)],
    ['Ended by', clientText(ending?.actorName, ending?.actorAddress, ending?.actorUser)],
    ['Forced by', clientText(ending?.forcedByName, ending?.forcedByAddress, ending?.forcedByUser)],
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
