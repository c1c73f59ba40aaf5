import { Feed, ResponseError, request, shownDb } from './feed.js';
import { clientText, count, ownerText, plural, wholeSeconds } from './format.js';
import { html } from './html.js';
import { base64Of, displayText, lockPath } from './names.js';
import { Example, Problem } from './notices.js';
import { Component, createRef } from './packages/preact.js';
import { TimeLeft } from './time-left.js';
import { grantId, grantsOf, Timeline } from './timeline.js';

/**
 * @import { LockInfo, HolderInfo } from '../src/client/lock-info.ts'
 * @import { HistoryEvent } from '../src/client/lock-events.ts'
 * @typedef {Pick<HolderInfo, 'owner' | 'clientName' | 'clientAddress' | 'clientUser'>} ClientInfo
 * @typedef {ClientInfo & { waitingMs: number }} Waiter
 * @typedef {{ lock: LockInfo | null, waiters: Waiter[], events: HistoryEvent[] }} Data
 */

const sharedText = 'Clients that share the lock have the same token.';

const noResponse = 'The server did not respond, so the lock may or may not be released.';

/** How many holders, waiting clients and grants to show at first. */
const shortLength = 12;

/**
 * One lock: its holders, the clients that wait for it, and its history.
 *
 * @extends {Component<{ name: string }>}
 */
export class LockPage extends Component {
  state = {
    showsAll: false,
    /** Selects holders by their owner or client. */
    search: '',
    /** The holder that the user is about to release. */
    forced: /** @type {HolderInfo | undefined} */ (undefined),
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
      request(lockPath(name)).catch((error) => {
        if (error instanceof ResponseError && error.status === 404) return null;
        throw error;
      }),
      request(lockPath(name, '/waiters')),
      request(lockPath(name, '/history')),
    ]);
    return { lock, waiters, events };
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
    const { forced } = this.state;
    const { data, error } = this.#feed;
    return html`
      <main>
        <p><a href="#/">← All locks${shownDb > 0 && ` of database ${shownDb}`}</a></p>
        <h1 class="name" tabindex="-1" ref=${this.#heading}>${displayText(name)}</h1>
        <${Problem} error=${error} />
        ${data && this.#sections(data)}
        ${
          forced &&
          html`
            <${ForceDialog} name=${name} holder=${forced} onClose=${this.#closeDialog} />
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
  #sections({ lock, waiters, events }) {
    if (lock?.kind === 'counter') return html`<${Counter} value=${lock.owner} />`;
    const { ageMs } = this.#feed;
    const holders = lock?.holders ?? [];
    // The list of waiting clients has a maximum length.
    const waiterCount = Math.max(lock?.waiters ?? 0, waiters.length);
    const grants = grantsOf(events, holders, ageMs);
    const isShared = new Set(grants.map(({ token }) => token)).size < grants.length;
    const { showsAll } = this.state;
    const shown = showsAll ? grants : grants.slice(0, shortLength);
    return html`
      <div class="columns">
        ${this.#holders(holders, ageMs)}
        <section>
          <h2>${waiterCount === 0 ? 'Waiting clients' : plural(waiterCount, 'waiting client')}</h2>
          ${waiters.length === 0 && html`<p class="quiet">No client waits for this lock.</p>`}
          <ol class="waiters">
            ${waiters.slice(0, showsAll ? undefined : shortLength).map(
              (waiter) => html`
                <li>
                  <${Client} ...${waiter} />
                  <span class="number">${wholeSeconds(waiter.waitingMs + ageMs)}</span>
                </li>
              `,
            )}
          </ol>
        </section>
      </div>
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

  /**
   * A lock can have thousands of holders, so the page shows the first ones and a search.
   *
   * @param {readonly HolderInfo[]} holders
   * @param {number} ageMs
   */
  #holders(holders, ageMs) {
    const { search } = this.state;
    const found = search === '' ? holders : holders.filter((each) => matches(each, search));
    const rest = found.length - shortLength;
    return html`
      <section>
        <h2>${holders.length > 1 ? plural(holders.length, 'holder') : 'Holder'}</h2>
        ${holders.length === 0 && html`<p class="quiet">The lock is free.</p>`}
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
   * @param {HolderInfo} holder
   * @param {number} ageMs
   */
  #holder(holder, ageMs) {
    const { token, ttlMs, heldMs } = holder;
    const held = heldMs === null ? 'unknown' : wholeSeconds(heldMs + ageMs);
    return html`
      <div class="lease" key=${grantId(holder)}>
        <${Client} ...${holder} />
        <dl>
          <div><dt>Token</dt> <dd class="number">${count(token)}</dd></div>
          <div><dt>Held for</dt> <dd class="number">${held}</dd></div>
          <div><dt>Time left</dt> <dd><${TimeLeft} ttlMs=${ttlMs} ageMs=${ageMs} /></dd></div>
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

/** @param {ClientInfo} props */
function Client({ owner, clientName, clientAddress, clientUser }) {
  const client = clientText(clientName, clientAddress, clientUser);
  const text = ownerText(owner) ?? 'unknown owner';
  return html`<span class="client"><b>${text}</b> <small>${client}</small></span>`;
}

/**
 * Asks for a reason before it releases a lock.
 *
 * @extends {Component<{ name: string, holder: HolderInfo, onClose: () => void }>}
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
    const condition = owner === null ? undefined : { 'If-Match': `"${token}"` };
    try {
      await request(lockPath(this.props.name, '/force'), {
        method: 'POST',
        headers: { 'Content-Type': 'application/json', ...condition },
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
          <p>
            <b class="code">${ownerText(holder.owner) ?? 'The owner'}</b> loses the lock
            immediately, and the next client gets it. The owner may not notice, and continue to
            work.
          </p>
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
