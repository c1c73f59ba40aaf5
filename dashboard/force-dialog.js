import { ResponseError, request } from './feed.js';
import { plural } from './format.js';
import { Client, holdId, SignsOfLife } from './holder.js';
import { html } from './html.js';
import { base64Of, displayText, escapeInvisible, lockPath } from './names.js';
import { Aging } from './notices.js';
import { Component, createRef } from './packages/preact.js';

/**
 * @import { HolderDetails, LockDetails, LockState } from '../src/inspection/lock-details.ts'
 * @typedef {{
 *   name: string,
 *   holder: HolderDetails,
 *   feed: import('./feed.js').Feed<LockState>,
 *   onClose: (isReleased: boolean) => void,
 * }} ForceDialogProps
 */

const noResponse = 'The server did not respond, so the lock may or may not be released.';

/**
 * Asks for a reason before it ends one lease.
 *
 * @extends {Component<ForceDialogProps>}
 */
export class ForceDialog extends Component {
  state = { problem: '' };
  /** @type {'asking' | 'sending' | 'released'} */
  #phase = 'asking';
  /** @type {import('preact').RefObject<HTMLDialogElement | null>} */
  #element = createRef();

  componentDidMount() {
    this.#element.current?.showModal();
  }

  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  #submit = async (event) => {
    event.preventDefault();
    if (this.#phase !== 'asking') return;
    this.#phase = 'sending';
    this.setState({ problem: '' });
    const reason = String(new FormData(event.currentTarget).get('reason')).trim();
    const { owner, token } = this.props.holder;
    // Not a later lease of the same owner, which may work again.
    try {
      await request(lockPath(this.props.name, '/force'), {
        method: 'POST',
        headers: { 'Content-Type': 'application/json', 'If-Match': `"${token}"` },
        body: JSON.stringify({ reason, ownerBase64: owner === null ? undefined : base64Of(owner) }),
      });
      this.#phase = 'released';
      this.#close();
    } catch (error) {
      this.#phase = 'asking';
      const isResponse = error instanceof ResponseError;
      this.setState({ problem: isResponse ? escapeInvisible(error.message) : noResponse });
    }
  };

  #close = () => this.#element.current?.close();

  render() {
    const { name, holder, feed, onClose } = this.props;
    const { problem } = this.state;
    const lock = feed.data?.lock;
    // The dialog follows the connection of its lease, and never moves on to another lease.
    const current = lock?.holders.find((each) => holdId(each) === holdId(holder));
    return html`
      <dialog
        ref=${this.#element}
        aria-labelledby="force-title"
        onClose=${() => onClose(this.#phase === 'released')}
      >
        <form onSubmit=${this.#submit}>
          <h2 id="force-title">End this lease?</h2>
          <p class="name">${displayText(name)}</p>
          <${Aging} feed=${feed}>
            ${
              lock && current
                ? html`
                    <p>
                      <${Client} ...${current} /> loses the lease with token ${holder.token} at
                      once. It isn’t told, and may continue to work.
                    </p>
                    <p class="outcome">${outcomeOf(lock, current)}</p>
                    <dl><${SignsOfLife} holder=${current} /></dl>
                  `
                : html`
                    <p>
                      <${Client} ...${holder} /> no longer has the lease with token ${holder.token}.
                    </p>
                  `
            }
          <//>
          <label for="reason">Reason</label>
          <input
            id="reason"
            name="reason"
            required
            pattern=".*\\S.*"
            maxlength="200"
            autocomplete="off"
          />
          <small>The history of the lock shows it, with your user and address.</small>
          ${problem && html`<p class="problem" role="alert">${problem}</p>`}
          <p class="buttons">
            <button type="button" onClick=${this.#close}>Cancel</button>
            <button class="danger" aria-busy=${this.#phase === 'sending'}>Release the lock</button>
          </p>
        </form>
      </dialog>
    `;
  }
}

/**
 * Says what the end of one lease does to the lock.
 *
 * @param {LockDetails} lock
 * @param {HolderDetails} holder
 */
function outcomeOf({ mode, holders, holderCount = holders.length }, { mayHaveOthers }) {
  if (mayHaveOthers) return 'This deletes the whole key, so any other holders lose the lock too.';
  if (mode === null) return 'This deletes the whole key, with its content.';
  if (holderCount === 1) return 'The lock is then free for the next client.';
  const others = plural(holderCount - 1, mode === 'shared' ? 'other reader' : 'other holder');
  if (mode === 'shared') return `The lock stays with ${others}, so writers remain blocked.`;
  return `The semaphore stays with ${others}, and has room for one more holder than before.`;
}
