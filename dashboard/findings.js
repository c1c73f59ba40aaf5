import { lockUrl } from './databases.js';
import { isForbidden } from './feed.js';
import { clientText, count, plural, shortText, time } from './format.js';
import { html } from './html.js';
import { displayText, escapeInvisible } from './names.js';
import { Aging, Problem } from './notices.js';
import { Component } from './packages/preact.js';

/** @import { DoctorReport, FindingGroup } from '../src/inspection/doctor-report.ts' */

/** How many groups to show at first, so that the locks below stay within reach. */
const shortLength = 3;

/**
 * The titles that differ from the words of their kind.
 *
 * @type {Readonly<Record<string, string | undefined>>}
 */
const titles = {
  'mixed-databases': 'Holders in different databases',
  'no-expiry': 'Lock without an expiry',
  'redlock-without-quorum': 'Redlock without a quorum',
  'guard-does-not-fit': "The guard doesn't fit",
};

/** @typedef {{ feed: import('./feed.js').Feed<DoctorReport> }} FindingsProps */

/**
 * The locking bugs that the cluster has seen in its clients, the most serious first.
 *
 * @extends {Component<FindingsProps>}
 */
export class Findings extends Component {
  state = { showsAll: false };

  render() {
    const { data, error } = this.props.feed;
    if (isForbidden(error)) return null;
    return html`
      <section class="doctor">
        <h2>Doctor <small>${summaryOf(data?.findings ?? [])}</small></h2>
        <${Problem} error=${error} />
        ${data && html`<${Aging} feed=${this.props.feed}>${this.#report(data)}<//>`}
      </section>
    `;
  }

  /** @param {DoctorReport} report */
  #report({ findings, omitted, sinceMs }) {
    const { showsAll } = this.state;
    const shown = showsAll ? findings : findings.slice(0, shortLength);
    return html`
      <${Groups} groups=${shown} />
      <p class="quiet">
        ${findings.length === 0 && 'No findings for the keys that you may read. '}
        The server has been watching since ${time(sinceMs)}.
        ${omitted > 0 && ` It omits ${plural(omitted, 'finding')}: there were too many groups.`}
      </p>
      ${
        findings.length > shortLength &&
        html`
          <p class="buttons">
            <button type="button" onClick=${() => this.setState({ showsAll: !showsAll })}>
              ${showsAll ? 'Show less' : `Show all ${count(findings.length)}`}
            </button>
          </p>
        `
      }
    `;
  }
}

/** @param {readonly FindingGroup[]} groups */
function summaryOf(groups) {
  if (groups.length === 0) return 'locking bugs of clients';
  const seriousCount = groups.filter(({ serious }) => serious).length;
  return `${plural(groups.length, 'group')} of findings, ${seriousCount || 'none'} serious`;
}

/**
 * Lists findings. Each shows only its first sentence until the user opens it.
 *
 * @param {{ groups: readonly FindingGroup[], lockName?: string }} props `lockName` is the lock
 *   that the page's heading already names
 */
export function Groups({ groups, lockName }) {
  const items = groups.map(
    (each) => html`<${Group} key=${idOf(each)} group=${each} lockName=${lockName} />`,
  );
  return html`<ol>${items}</ol>`;
}

/** @param {string} kind such as `late-holder` */
function titleOf(kind) {
  return titles[kind] ?? `${kind.charAt(0).toUpperCase()}${kind.slice(1).replaceAll('-', ' ')}`;
}

/** @param {FindingGroup} group */
function idOf({ kind, pattern, clientName, clientHost, clientUser }) {
  return JSON.stringify([kind, pattern, clientName, clientHost, clientUser]);
}

/** @param {{ group: FindingGroup, lockName?: string }} props */
function Group({ group, lockName }) {
  const { kind, serious, overlaps, guarded, key, db, pattern } = group;
  const { verdict, events } = storyOf(group);
  const counts = [
    plural(group.count, 'time'),
    overlaps > 0 && `${count(overlaps)} after another client got the lock`,
    guarded > 0 && `${count(guarded)} stopped by the guard`,
    `last at ${time(group.lastMs)}`,
  ];
  const host = group.clientHost === '*' ? 'several hosts' : group.clientHost;
  const client = clientText(group.clientName, host, group.clientUser);
  return html`
    <li class="finding">
      <details>
        <summary>
          <h3>
            <span class=${`state ${serious ? 'bad' : 'warning'}`}>${titleOf(kind)}</span>
            ${serious && html` <small class="danger">serious</small>`}
            ${pattern !== lockName && html` <span class="name">${displayText(pattern)}</span>`}
          </h3>
          <span class="sentence">${escapeInvisible(verdict)}</span>
        </summary>
        <span class="sentence">${escapeInvisible(events)}</span>
        <dl>
          <div><dt>Client</dt> <dd>${escapeInvisible(client)}</dd></div>
          <div><dt>Seen</dt> <dd>${counts.filter(Boolean).join(', ')}</dd></div>
          <div><dt>Remedy</dt> <dd>${escapeInvisible(group.remedy)}</dd></div>
          <div>
            <dt>Timeline</dt>
            <dd>
              <a class="name" href=${lockUrl(key, db)}>${shortText(key)}</a>
              ${db !== 0 && ` in database ${db}`}, at ${time(group.timeMs)}
            </dd>
          </div>
        </dl>
      </details>
    </li>
  `;
}

/**
 * Splits a message into its first sentence, which says which client did what, and the rest.
 * Leaves out the key at its start, which the server shortens with dots if it is long.
 *
 * @param {FindingGroup} group
 */
function storyOf({ key, message }) {
  const story = message.startsWith(`${key}: `)
    ? message.slice(`${key}: `.length)
    : message.replace(/^.*\.{3}: /s, '');
  // A client's name can end in a dot, and is then followed by its host in parentheses.
  const [verdict = '', ...events] = story.split(/(?<=\.) (?!\()/);
  return { verdict, events: events.join(' ') };
}
