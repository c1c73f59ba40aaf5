import { Feed, isForbidden, request, shownDb } from './feed.js';
import { clientText, count, plural, time } from './format.js';
import { html } from './html.js';
import { displayText, encodePercents, escapeInvisible } from './names.js';
import { Problem } from './notices.js';
import { Component } from './packages/preact.js';

/** @import { DoctorReport, FindingGroup } from '../src/client/doctor-report.ts' */

/** How many groups to show at first, so that the locks below stay within reach. */
const shortLength = 3;

/** The narrow layout of `style.css`. There, one open group would fill the screen. */
const phone = matchMedia('(max-width: 48rem)');

/** @type {Readonly<Record<string, string | undefined>>} */
const titles = {
  'late-holder': 'Late holder',
  'lock-taken-away': 'Lock taken away',
  'stuck-lock': 'Stuck lock',
  'no-expiry': 'Lock without an expiry',
  'close-call': 'Close call',
  'redlock-without-quorum': 'Redlock without a quorum',
  'outvoted-release': 'Outvoted release',
  'guard-does-not-fit': "The guard doesn't fit",
};

/**
 * The locking bugs that the cluster has seen in its clients, the most serious first.
 *
 * @extends {Component<{}>}
 */
export class Findings extends Component {
  state = { showsAll: false };
  /** @type {Feed<DoctorReport>} */
  #feed = new Feed(
    () => request('v1/doctor'),
    () => this.setState({}),
  );

  componentDidMount() {
    void this.#feed.start();
  }

  componentWillUnmount() {
    this.#feed.stop();
  }

  render() {
    const { data, error } = this.#feed;
    if (isForbidden(error)) return null;
    return html`
      <section class="doctor">
        <h2>Doctor <small>${summaryOf(data?.findings ?? [])}</small></h2>
        <${Problem} error=${error} />
        ${data && this.#report(data)}
      </section>
    `;
  }

  /** @param {DoctorReport} report */
  #report({ findings, omitted, sinceMs }) {
    const { showsAll } = this.state;
    const length = phone.matches ? 0 : shortLength;
    const shown = showsAll ? findings : findings.slice(0, length);
    return html`
      <ol>${shown.map((group) => html`<${Group} key=${idOf(group)} group=${group} />`)}</ol>
      <p class="quiet">
        ${findings.length === 0 && 'No findings for the keys that you may read. '}
        The server has been watching since ${time(sinceMs)}.
        ${omitted > 0 && ` It omits ${plural(omitted, 'finding')}: there were too many groups.`}
      </p>
      ${
        findings.length > length &&
        html`
          <p class="buttons">
            <button type="button" onClick=${() => this.setState({ showsAll: !showsAll })}>
              ${showsAll ? 'Show less' : `Show ${findings.length > 1 ? `all ${count(findings.length)}` : 'it'}`}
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

/** @param {FindingGroup} group */
function idOf({ kind, pattern, clientName, clientHost, clientUser }) {
  return JSON.stringify([kind, pattern, clientName, clientHost, clientUser]);
}

/** @param {{ group: FindingGroup }} props */
function Group({ group }) {
  const { kind, serious, overlaps, guarded, key, db } = group;
  const counts = [
    plural(group.count, 'time'),
    overlaps > 0 && `${count(overlaps)} with two holders at once`,
    guarded > 0 && `${count(guarded)} stopped by the guard`,
    `last at ${time(group.lastMs)}`,
  ];
  const client = clientText(group.clientName, group.clientHost, group.clientUser);
  return html`
    <li class="finding">
      <h3>
        <span class=${`state ${serious ? 'bad' : 'warning'}`}>${titles[kind] ?? kind}</span>
        ${serious && html` <small class="danger">serious</small>`}
        ${' '}<span class="name">${displayText(group.pattern)}</span>
      </h3>
      <p class="sentence">${escapeInvisible(group.message)}</p>
      <dl>
        <div><dt>Client</dt> <dd>${escapeInvisible(client)}</dd></div>
        <div><dt>Seen</dt> <dd>${counts.filter(Boolean).join(', ')}</dd></div>
        <div><dt>Remedy</dt> <dd>${escapeInvisible(group.remedy)}</dd></div>
        <div>
          <dt>Timeline</dt>
          <dd>
            <a class="name" href=${timelineUrl(group)}>${shortText(key)}</a>
            ${db !== 0 && ` in database ${db}`}, at ${time(group.timeMs)}
          </dd>
        </div>
      </dl>
    </li>
  `;
}

/**
 * A key can have 16,000 bytes. The page of the lock shows all of them.
 *
 * @param {string} key
 */
function shortText(key) {
  const [start = ''] = /^.{0,200}/su.exec(key) ?? [];
  return start === key ? displayText(key) : `${displayText(start)}…`;
}

/**
 * Findings cover all databases, and the page shows one. Another query loads the page again.
 *
 * @param {FindingGroup} group
 */
function timelineUrl({ key, db }) {
  return `${db === shownDb ? '' : `?db=${db}`}#/locks/${encodePercents(key)}`;
}
