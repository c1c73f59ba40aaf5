import { lockUrl, OtherDatabases } from './databases.js';
import { Feed, findLock, ResponseError, request, shownDb } from './feed.js';
import { Groups } from './findings.js';
import { clientText, count, holderName, ownerText, plural, wholeSeconds } from './format.js';
import { html } from './html.js';
import { Connection, troubleOf } from './lock-table.js';
import { base64Of, displayText, escapeInvisible, lockPath } from './names.js';
import { Example, Problem } from './notices.js';
import { Component, createRef } from './packages/preact.js';
import { TimeLeft } from './time-left.js';
import { grantId, grantsOf, Timeline } from './timeline.js';

/**
 * @import { HolderDetails, LockDetails } from '../src/inspection/lock-details.ts'
 * @import { Database } from './databases.js'
 * @import { HistoryEvent } from '../src/inspection/lock-history.ts'
 * @typedef {'owner' | 'clientName' | 'clientAddress' | 'clientUser'} ClientField
 * @typedef {Pick<HolderDetails, ClientField>} ClientInfo
 * @typedef {ClientInfo & { waitingMs: number }} Waiter
 * @typedef {{
 *   lock: LockDetails | null,
 *   waiters: Waiter[],
 *   events: HistoryEvent[],
 *   otherDbs: number[],
 * }} Data `otherDbs` are the databases that have the key, if this one doesn't
 */

const sharedText = 'Clients that share the lock have the same token.';

const noResponse = 'The server did not respond, so the lock may or may not be released.';

/** How many holders, waiting clients and grants to show at first. */
const shortLength = 12;

/** @typedef {{ name: string, databases: readonly Database[] | undefined }} LockPageProps */

/**
 * One lock: its holders, whether they are alive, the clients that it blocks, and its history.
 *
 * @extends {Component<LockPageProps>}
 */
export class LockPage extends Component {
  state = {
    showsAll: false,
    /** Selects holders by their owner or client. */
    search: '',
    /** The holder that the user is about to release. */
    forced: /** @type {HolderDetails | undefined} */ (undefined),
  };
  /** @type {import('preact').RefObject<HTMLElement | null>} */
  #heading = createRef();
  #feed = new Feed(
    () => this.#load(),
    () => this.setState({}),
  );

  /** @returns {Promise<Data>} */
  async #load() {
    const { name } = this.props;
    const [lock, { waiters }, { events }] = await Promise.all([
      findLock(name, shownDb),
      request(lockPath(name, '/waiters'), { mayBeSlow: true }),
      request(lockPath(name, '/history'), { mayBeSlow: true }),
    ]);
    const otherDbs = [];
    for (const { db } of lock === null ? (this.props.databases ?? []) : []) {
      if (db !== shownDb && (await findLock(name, db)) !== null) otherDbs.push(db);
    }
    return { lock, waiters, events, otherDbs };
  }

  componentDidMount() {
    void this.#feed.start();
    this.#heading.current?.focus();
  }

  componentWillUnmount() {
    this.#feed.stop();
  }

  render() {
    const { name } = this.props;
    const { data, error } = this.#feed;
    const { forced } = this.state;
    // The dialog follows the connection of its lease, and never moves on to another lease.
    const holder = forced && data?.lock?.holders.find((each) => grantId(each) === grantId(forced));
    return html`
      <main class=${data?.lock ? troubleOf(data.lock) : ''}>
        <p><a href="#/">← All locks${shownDb > 0 && ` of database ${shownDb}`}</a></p>
        <h1 class="name" tabindex="-1" ref=${this.#heading}>${displayText(name)}</h1>
        <${Problem} error=${error} />
        ${data && this.#sections(data)}
        ${
          forced &&
          html`
            <${ForceDialog} name=${name} holder=${holder ?? forced} onClose=${this.#closeDialog} />
          `
        }
      </main>
    `;
  }

  #closeDialog = () => {
    this.setState({ forced: undefined });
    void this.#feed.start();
  };

  /** @param {Data} data */
  #sections({ lock, waiters, events, otherDbs }) {
    if (lock?.kind === 'counter') return html`<${Counter} value=${lock.owner} />`;
    const { ageMs } = this.#feed;
    const holders = lock?.holders ?? [];
    const grants = grantsOf(events, holders, ageMs);
    const isShared = new Set(grants.map(({ token }) => token)).size < grants.length;
    const { showsAll } = this.state;
    const shown = showsAll ? grants : grants.slice(0, shortLength);
    return html`
      ${
        lock === null
          ? this.#free(otherDbs)
          : html`
              <${Groups} groups=${lock.findings} lockName=${this.props.name} />
              <div class="columns">
                ${this.#holders(lock, ageMs)} ${this.#blocked(lock, waiters, ageMs)}
              </div>
            `
      }
      <section>
        <h2>Tokens</h2>
        <p class="quiet">
          Each grant gets a larger token. A database that rejects smaller ones is safe from owners
          that have lost the lock without noticing. ${isShared && sharedText}
        </p>
        ${
          grants.length === 0 &&
          html`
            <p>No client has held this lock recently. Take it for a minute:</p>
            <${Example} name=${this.props.name} />
          `
        }
        <${Timeline} grants=${shown} />
        ${
          Math.max(grants.length, waiters.length) > shortLength &&
          html`
          <button type="button" onClick=${() => this.setState({ showsAll: !showsAll })}>
            ${showsAll ? 'Show less' : 'Show more'}
          </button>
        `
        }
      </section>
    `;
  }

  /** @param {readonly number[]} otherDbs */
  #free(otherDbs) {
    const { name, databases } = this.props;
    return html`
      <p>The lock is free in database ${shownDb}.</p>
      ${otherDbs.map(
        (db) => html`
          <p class="elsewhere"><a href=${lockUrl(name, db)}>Database ${db} has this key.</a></p>
        `,
      )}
      ${otherDbs.length === 0 && html`<${OtherDatabases} databases=${databases} />`}
    `;
  }

  /**
   * Most libraries poll instead of joining the queue, so refused clients count as blocked too.
   *
   * @param {LockDetails} lock
   * @param {readonly Waiter[]} waiters
   * @param {number} ageMs
   */
  #blocked({ blockedText }, waiters, ageMs) {
    const waiting = waiters.slice(0, this.state.showsAll ? undefined : shortLength).map(
      (waiter) => html`
        <li>
          <${Client} ...${waiter} />
          <span class="number">${wholeSeconds(waiter.waitingMs + ageMs)}</span>
        </li>
      `,
    );
    return html`
      <section class="blocked">
        <h2>Blocked clients</h2>
        <p>${escapeInvisible(blockedText)}</p>
        ${waiting.length > 0 && html`<ol class="waiters">${waiting}</ol>`}
      </section>
    `;
  }

  /**
   * A lock can have thousands of holders, so the page shows the first ones and a search.
   *
   * @param {LockDetails} lock
   * @param {number} ageMs
   */
  #holders({ holders, holderCount = holders.length }, ageMs) {
    const { search } = this.state;
    const found = search === '' ? holders : holders.filter((each) => matches(each, search));
    const rest = found.length - shortLength;
    return html`
      <section>
        <h2>${holderCount > 1 ? plural(holderCount, 'holder') : 'Holder'}</h2>
        ${
          holderCount > holders.length &&
          html`<p class="quiet">The server lists only the first ${count(holders.length)}.</p>`
        }
        ${
          (holders.length > shortLength || search !== '') &&
          html`
            <input
              type="search"
              aria-label="Search holders by owner or client"
              placeholder="Owner or client"
              value=${search}
              onInput=${(
                /** @type {Event & { currentTarget: HTMLInputElement }} */ { currentTarget },
              ) => this.setState({ search: currentTarget.value })}
            />
          `
        }
        ${found.slice(0, shortLength).map((holder) => this.#holder(holder, ageMs))}
        ${rest > 0 && html`<p class="quiet">Search to find the other ${count(rest)}.</p>`}
      </section>
    `;
  }

  /**
   * @param {HolderDetails} holder
   * @param {number} ageMs
   */
  #holder(holder, ageMs) {
    const { owner, token, ttlMs, heldMs } = holder;
    const held = heldMs === null ? 'unknown' : wholeSeconds(heldMs + ageMs);
    return html`
      <div class="lease" key=${grantId(holder)}>
        <${Client} ...${holder} />
        <dl>
          <div><dt>Connection</dt> <dd>${connectionOf(holder)}</dd></div>
          <div><dt>Extended</dt> <dd>${escapeInvisible(holder.extensionText)}</dd></div>
          <div><dt>Held for</dt> <dd class="number">${held}</dd></div>
          <div><dt>Time left</dt> <dd><${TimeLeft} ttlMs=${ttlMs} ageMs=${ageMs} /></dd></div>
          <div><dt>Token</dt> <dd class="number">${token}</dd></div>
          <div><dt>Owner</dt> <dd class="code">${ownerText(owner) ?? 'unknown'}</dd></div>
        </dl>
        <button type="button" class="danger" onClick=${() => this.setState({ forced: holder })}>
          Force release…
        </button>
      </div>
    `;
  }
}

/**
 * @param {ClientInfo} holder
 * @param {string} search
 */
function matches({ owner, clientName, clientAddress, clientUser }, search) {
  const texts = [ownerText(owner), clientText(clientName, clientAddress, clientUser)];
  return texts.some((text) => text?.includes(search));
}

/** @param {{ value: string | null }} props the value is null for a hash or a sorted set */
function Counter({ value }) {
  return html`
    <section>
      <h2>Counter ${value !== null && html`<span class="number">${displayText(value)}</span>`}</h2>
      <p>
        This key is a counter, not a lock, so it can’t be released: it would start again at 1, and
        repeat tokens. If you are sure, delete it with <code>DEL</code>.
      </p>
    </section>
  `;
}

/** @param {ClientInfo} client */
function Client(client) {
  const { clientName, clientAddress, clientUser, owner } = client;
  // A client without a name and an owner already has its address as its name.
  const address = clientName || owner !== null ? clientAddress : null;
  const rest = clientText(null, address, clientUser);
  return html`<span class="client"><b>${holderName(client)}</b> <small>${rest}</small></span>`;
}

/** @param {HolderDetails} holder */
function connectionOf(holder) {
  return html`<${Connection} holder=${holder} text=${escapeInvisible(holder.connectionText)} />`;
}

/** @typedef {{ name: string, holder: HolderDetails, onClose: () => void }} ForceDialogProps */

/**
 * Asks for a reason before it releases a lock.
 *
 * @extends {Component<ForceDialogProps>}
 */
class ForceDialog extends Component {
  state = { problem: '' };
  /** @type {import('preact').RefObject<HTMLDialogElement | null>} */
  #element = createRef();

  componentDidMount() {
    this.#element.current?.showModal();
  }

  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  #submit = async (event) => {
    event.preventDefault();
    const reason = String(new FormData(event.currentTarget).get('reason')).trim();
    const { owner, token } = this.props.holder;
    // Not a later lease of the same owner, which may work again.
    try {
      await request(lockPath(this.props.name, '/force'), {
        method: 'POST',
        headers: { 'Content-Type': 'application/json', 'If-Match': `"${token}"` },
        body: JSON.stringify({ reason, ownerBase64: owner === null ? undefined : base64Of(owner) }),
      });
      this.#close();
    } catch (error) {
      const isResponse = error instanceof ResponseError;
      this.setState({ problem: isResponse ? error.message : noResponse });
    }
  };

  #close = () => this.#element.current?.close();

  render() {
    const { holder, onClose } = this.props;
    const { problem } = this.state;
    return html`
      <dialog ref=${this.#element} aria-labelledby="force-title" onClose=${onClose}>
        <form onSubmit=${this.#submit}>
          <h2 id="force-title">Release this lock?</h2>
          <p class="name">${displayText(this.props.name)}</p>
          <p>
            <${Client} ...${holder} /> loses the lease with token ${holder.token} at once,
            and the next client gets the lock. The holder isn’t told, and may continue to work.
          </p>
          <dl>
            <div><dt>Connection</dt> <dd>${connectionOf(holder)}</dd></div>
            <div><dt>Extended</dt> <dd>${escapeInvisible(holder.extensionText)}</dd></div>
          </dl>
          <label for="reason">Reason</label>
          <input
            id="reason"
            name="reason"
            required
            pattern=".*\\S.*"
            maxlength="200"
            autocomplete="off"
          />
          <small>The history of the lock shows it, with your address.</small>
          ${problem && html`<p class="problem" role="alert">${problem}</p>`}
          <p class="buttons">
            <button type="button" onClick=${this.#close}>Cancel</button>
            <button class="danger">Release the lock</button>
          </p>
        </form>
      </dialog>
    `;
  }
}
