import { Feed, request } from './feed.js';
import { count, ownerText, plural, wholeSeconds } from './format.js';
import { html } from './html.js';
import { displayText, encodePercents, patternsOf } from './names.js';
import { Example, Problem } from './notices.js';
import { Component } from './packages/preact.js';
import { TimeLeft } from './time-left.js';

/**
 * @import { LockInfo } from '../src/client/lock-info.ts'
 * @typedef {readonly (string | null)[]} Position the cursor of each pattern; null at its end
 * @typedef {{ locks: LockInfo[], next: Position | undefined, examined: number }} Page
 */

const pageLength = 20;

/** How many pages a search reads at once. */
const searchLength = 10;

/**
 * The locks, those with the longest queues first, and then all others in pages.
 *
 * @extends {Component<{}>}
 */
export class LockList extends Component {
  /** `cursors` are the starts of the pages up to the current one. The first is empty. */
  state = { search: '', cursors: /** @type {Position[]} */ ([[]]) };
  /** @type {Feed<Page>} */
  #feed = new Feed(
    () => this.#load(),
    () => this.setState({}),
  );

  /** @returns {Promise<Page>} */
  async #load() {
    const { search, cursors } = this.state;
    const queries = patternsOf(search).map((each) => `v1/locks?pattern=${encodePercents(each)}`);
    /** @type {Map<string, LockInfo>} */
    const found = new Map();
    /** @param {{ locks: LockInfo[] }} page */
    const add = ({ locks }) => {
      for (const lock of locks) if (!found.has(lock.name)) found.set(lock.name, lock);
    };
    for (const query of cursors.length === 1 ? queries : []) {
      add(await request(`${query}&sort=waiters&count=${pageLength}`));
    }
    const next = [...(cursors.at(-1) ?? [])];
    const hasMore = () => next.some((cursor) => cursor !== null);
    let examined = 0;
    const length = search === '' ? pageLength : 1_000;
    do {
      for (const [at, query] of queries.entries()) {
        if (next[at] === null) continue;
        const page = await request(`${query}&count=${length}&cursor=${next[at] ?? 0}`);
        page.locks.sort((/** @type {LockInfo} */ a, /** @type {LockInfo} */ b) =>
          a.name < b.name ? -1 : 1,
        );
        add(page);
        next[at] = page.cursor === '0' ? null : page.cursor;
      }
      examined += length;
    } while (hasMore() && found.size < pageLength && examined < searchLength * length);
    return { locks: [...found.values()], next: hasMore() ? next : undefined, examined };
  }

  componentDidMount() {
    void this.#feed.start();
  }

  componentWillUnmount() {
    this.#feed.stop();
  }

  /** @param {{ search?: string, cursors: Position[] }} change */
  #show(change) {
    this.setState(change, () => void this.#feed.start());
  }

  render() {
    const { search, cursors } = this.state;
    const { data, error, ageMs } = this.#feed;
    return html`
      <section>
        <header>
          <h2>Locks <small>longest queue first</small></h2>
          <input
            type="search"
            aria-label="Search locks by name or pattern"
            placeholder="Name or pattern, such as order:*"
            value=${search}
            onInput=${(
              /** @type {Event & { currentTarget: HTMLInputElement }} */ { currentTarget },
            ) => this.#show({ search: currentTarget.value, cursors: [[]] })}
          />
        </header>
        <${Problem} error=${error} />
        ${data && (data.locks.length > 0 ? table(data.locks, ageMs) : this.#emptyText(data))}
        ${
          (cursors.length > 1 || data?.next) &&
          html`
          <p class="buttons">
            <button
              type="button"
              disabled=${cursors.length === 1}
              onClick=${() => this.#show({ cursors: cursors.slice(0, -1) })}
            >
              Previous
            </button>
            <button
              type="button"
              disabled=${data?.next === undefined}
              onClick=${() => data?.next && this.#show({ cursors: [...cursors, data.next] })}
            >
              ${search === '' ? 'Next' : 'Search further'}
            </button>
          </p>
        `
        }
      </section>
    `;
  }

  /** @param {Page} page */
  #emptyText({ next, examined }) {
    const { search, cursors } = this.state;
    if (next && search === '') return html`<p>This page has only counters and other data.</p>`;
    if (next) return html`<p>None of these ${count(examined)} keys matches.</p>`;
    if (search !== '') return html`<p>No lock that is held now matches “${search}”.</p>`;
    if (cursors.length > 1) return html`<p>There are no more locks.</p>`;
    return html`
      <p>No locks are held. Take one for a minute, and watch it appear here:</p>
      <${Example} name="report" />
    `;
  }
}

/**
 * @param {readonly LockInfo[]} locks
 * @param {number} ageMs
 */
function table(locks, ageMs) {
  return html`
    <table class="locks">
      <thead>
        <tr>
          <th scope="col">Name</th>
          <th scope="col" class="number">Waiting</th>
          <th scope="col" class="holder">Holder</th>
          <th scope="col" class="held number">Held for</th>
          <th scope="col" class="left">Time left</th>
        </tr>
      </thead>
      <tbody>
        ${locks.map(({ name, holders, holderCount = holders.length, ttlMs, waiters }) => {
          const [holder] = holders;
          const owner = ownerText(holder?.clientName || (holder?.owner ?? null)) ?? 'unknown';
          const heldMs = holder?.heldMs ?? null;
          const others = holderCount > 1 ? ` and ${plural(holderCount - 1, 'other')}` : '';
          return html`
            <tr key=${name}>
              <th scope="row">
                <a class="name" href=${`#/locks/${encodePercents(name)}`}>${displayText(name)}</a>
              </th>
              <td class="number">${waiters === 0 ? '' : count(waiters)}</td>
              <td class="holder code">${owner}${others}</td>
              <td class="held number">${heldMs === null ? '' : wholeSeconds(heldMs + ageMs)}</td>
              <td><${TimeLeft} ttlMs=${ttlMs} ageMs=${ageMs} /></td>
            </tr>
          `;
        })}
      </tbody>
    </table>
  `;
}
