import { ResponseError, request } from './feed.js';
import { html } from './html.js';
import { base64Of } from './names.js';
import { Component, createRef } from './packages/preact.js';

const wrongText =
  'The user or the password is wrong. If the server has only a password, the user is “default”.';

const colonText = 'HTTP can’t log in a user whose name contains a colon.';

/**
 * @typedef {{
 *   notice: string,
 *   onLogin: (authorization: string) => void,
 *   onCancel: (() => void) | undefined,
 * }} LoginFormProps `notice` says why the form has appeared
 */

/**
 * Asks for a user and a password, until the server accepts them.
 *
 * @extends {Component<LoginFormProps>}
 */
export class LoginForm extends Component {
  state = { problem: '' };
  #isSending = false;
  /** @type {import('preact').RefObject<HTMLInputElement | null>} */
  #password = createRef();

  componentDidMount() {
    this.#password.current?.focus();
  }

  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  #submit = async (event) => {
    event.preventDefault();
    if (this.#isSending) return;
    const fields = new FormData(event.currentTarget);
    const user = String(fields.get('username')).trim();
    if (user.includes(':')) return this.setState({ problem: colonText });
    const authorization = `Basic ${base64Of(`${user}:${fields.get('password')}`)}`;
    this.#isSending = true;
    this.setState({ problem: '' });
    // The server delays its response after wrong passwords.
    const problem = await request('v1/user', { authorization, db: 0, mayBeSlow: true }).then(
      () => '',
      problemOf,
    );
    this.#isSending = false;
    if (problem === '') return this.props.onLogin(authorization);
    this.setState({ problem });
    this.#password.current?.select();
  };

  render() {
    const { notice, onCancel } = this.props;
    const { problem } = this.state;
    return html`
      <main class="login">
        <form onSubmit=${this.#submit}>
          <h1>Log in</h1>
          ${notice && html`<p>${notice}</p>`}
          <label for="username">User</label>
          <input
            id="username"
            name="username"
            defaultValue="default"
            autocomplete="username"
            autocapitalize="none"
            spellcheck=${false}
          />
          <label for="password">Password</label>
          <input
            id="password"
            name="password"
            type="password"
            autocomplete="current-password"
            ref=${this.#password}
          />
          <small>Only this tab keeps the password, so a reload asks for it again.</small>
          ${problem && html`<p class="problem" role="alert">${problem}</p>`}
          <p class="buttons">
            <button class="primary" aria-busy=${this.#isSending}>Log in</button>
            ${onCancel && html`<button type="button" onClick=${onCancel}>Cancel</button>`}
          </p>
        </form>
      </main>
    `;
  }
}

/** @param {unknown} error */
function problemOf(error) {
  if (!(error instanceof ResponseError)) return 'The server did not respond. Try again.';
  return error.status === 401 ? wrongText : error.message;
}
