import { addressWith, navigate, parameter, shownDb } from './address.js';
import { Feed, findLock, isForbidden, request } from './feed.js';
import { count, duration, plural } from './format.js';
import { html } from './html.js';
import {
  Choices,
  heldMsOf,
  isClosed,
  isStuck,
  LockTable,
  mayHaveReconnected,
} from './lock-table.js';
import { isKept } from './minimum-hold.js';
import { Aging, Problem, reading } from './notices.js';
import { Component } from './packages/preact.js';
import { RefusedTable } from './recovery.js';

/**
 * @import { FindingGroup } from '../src/inspection/doctor-report.ts'
 * @import { RecoveryState } from '../src/inspection/lock-details.ts'
 * @import { Database } from './databases.js'
 * @import { Row } from './lock-table.js'
 * @typedef {{
 *   databases: readonly Database[] | undefined,
 *   recovery: RecoveryState | undefined,
 *   findings: readonly FindingGroup[],
 * }} Props
 */

/** A shorter wait is the ordinary contention for a lock. */
const blockedMsMin = 10_000;

/** How many locks to read from each database, and to show on request. */
const longLength = 50;

/** How many locks to show at first. */
const shortLength = 5;

const views = { blocked: 'Blocking', age: 'Oldest' };

/**
 * The locks of all databases that keep clients from working. A new leader knows no refusals until
 * a client tries again, which an hourly job does rarely, so a second view has the oldest locks.
 *
 * @extends {Component<Props>}
 */
export class Attention extends Component {
  #view = shownView();
  /** @type {Feed<{ view: string, locks: Row[] }>} */
  #feed = new Feed(
    async () => {
      const view = this.#view;
      const locks = view === 'age' ? this.#loadSorted('age', heldMsOf) : this.#loadBlocking();
      return { view, locks: await locks };
    },
    () => this.setState({}),
    () => this.#view === 'age',
  );

  componentDidMount() {
    void this.#feed.start();
  }

  componentDidUpdate() {
    if (this.#view === shownView()) return;
    this.#view = shownView();
    void this.#feed.start();
  }

  componentWillUnmount() {
    this.#feed.stop();
  }

  async #loadBlocking() {
    const locks = await this.#loadSorted('blocked', ({ blockedMs }) => blockedMs ?? 0);
    // The first locks of a busy database may not include the one that the doctor names.
    for (const { kind, key, db } of this.props.findings) {
      if (kind !== 'stuck-lock') continue;
      if (locks.some((lock) => lock.db === db && lock.name === key)) continue;
      const lock = await findLock(key, db);
      if (lock !== null) locks.push({ ...lock, db });
    }
    return locks
      .filter((lock) => isStuck(lock) || isBlocking(lock))
      .sort((a, b) => urgencyOf(b) - urgencyOf(a));
  }

  /**
   * Merges the first locks of all databases.
   *
   * @param {string} sort
   * @param {(lock: Row) => number} ageOf
   */
  async #loadSorted(sort, ageOf) {
    /** @type {{ row: Row, sinceMs: number }[]} */
    const found = [];
    const path = `v1/locks?sort=${sort}&count=${longLength}`;
    for (const { db } of this.props.databases ?? [{ db: shownDb() }]) {
      const { locks } = await request(path, { db, mayBeSlow: sort === 'age' });
      // Ages grow while the next database is read, so compare the times at which they began.
      const nowMs = performance.now();
      for (const lock of locks) found.push({ row: { ...lock, db }, sinceMs: nowMs - ageOf(lock) });
    }
    found.sort((a, b) => a.sinceMs - b.sinceMs);
    return found.map(({ row }) => row).filter(({ kind }) => kind === undefined);
  }

  /** @param {string} view */
  #select = (view) => navigate(addressWith({ view: view === 'age' ? view : '' }));

  render() {
    const view = shownView();
    const { data, error } = this.#feed;
    if (isForbidden(error)) return null;
    const list = data?.view === view && this.#list(data.locks);
    const where = this.props.databases === undefined ? `database ${shownDb()}` : 'all databases';
    return html`
      <section class="attention">
        <header>
          <h2>${view === 'age' ? 'Oldest locks' : 'Needs attention'} <small>in ${where}</small></h2>
          <${Choices} label="View" choices=${views} value=${view} onSelect=${this.#select} />
        </header>
        <${Problem} error=${error} />
        ${view === 'blocked' && this.#refused()}
        ${list ? html`<${Aging} feed=${this.#feed}>${list}<//>` : !error && reading}
      </section>
    `;
  }

  /** The locks that a recovery period refuses. They never are ordinary contention. */
  #refused() {
    const { locks = [], lockCount = 0 } = this.props.recovery ?? {};
    if (locks.length === 0) return null;
    const shown = showsAll() ? locks : locks.slice(0, shortLength);
    const rest = plural(lockCount - shown.length, 'more lock');
    return html`
      <${RefusedTable} locks=${shown} />
      ${lockCount > shown.length && html`<p class="quiet">It refuses at least ${rest}.</p>`}
    `;
  }

  /** @param {readonly Row[]} locks */
  #list(locks) {
    const view = shownView();
    if (locks.length === 0 && view === 'age') return html`<p class="quiet">No locks are held.</p>`;
    const refusedCount = view === 'age' ? 0 : (this.props.recovery?.locks.length ?? 0);
    if (locks.length + refusedCount === 0) {
      return html`
        <p class="quiet">
          The server knows of no lock that has been blocking clients for ${duration(blockedMsMin)}.
          It can miss a job that tries rarely, so if a job doesn’t run, look at the oldest locks.
        </p>
      `;
    }
    const shown = locks.slice(0, showsAll() ? longLength : shortLength);
    const hiddenCount = [Math.min(locks.length, longLength), refusedCount]
      .map((length) => Math.max(0, length - shortLength))
      .reduce((sum, length) => sum + length);
    return html`
      ${shown.length > 0 && html`<${LockTable} locks=${shown} ageMs=${this.#feed.ageMs} showsDb />`}
      ${
        hiddenCount > 0 &&
        html`
          <p class="buttons">
            <button type="button" onClick=${toggleAll}>
              ${showsAll() ? 'Show less' : `Show ${count(hiddenCount)} more`}
            </button>
          </p>
        `
      }
    `;
  }
}

/** The address has this choice, so that it outlasts a visit to a lock's page. */
function showsAll() {
  return parameter('attention') === 'all';
}

function toggleAll() {
  navigate(addressWith({ attention: showsAll() ? '' : 'all' }), { replaces: true });
}

function shownView() {
  return parameter('view') === 'age' ? 'age' : 'blocked';
}

/** @param {Row} lock */
function isBlocking({ blockedMs, holders }) {
  return (blockedMs ?? 0) >= blockedMsMin && !holders.every(isKept);
}

/**
 * Ranks the locks whose holders may be dead above those whose holders are only slow.
 *
 * @param {Row} lock
 */
function urgencyOf(lock) {
  const isGone = lock.holders.some((holder) => isClosed(holder) && !mayHaveReconnected(holder));
  return 2 * Number(isGone) + Number(isStuck(lock));
}
