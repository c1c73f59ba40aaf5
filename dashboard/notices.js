import { ResponseError, urlOf } from './feed.js';
import { html } from './html.js';
import { lockPath } from './names.js';

/** Stands in for a list until the server has sorted it. */
export const reading = html`<p class="quiet">Reading…</p>`;

/**
 * Shows a command that acquires a lock.
 *
 * @param {{ name: string }} props
 */
export function Example({ name }) {
  // An apostrophe would end the quotes of the shell.
  const url = urlOf(lockPath(name)).href.replaceAll("'", '%27');
  const body = '{"owner": "worker-1", "ttlMs": 60000}';
  return html`
    <pre><code>curl -X PUT '${url}' --json '${body}'</code></pre>
    <p class="quiet">If the server has a password, add <code>-u default</code>.</p>
  `;
}

/**
 * Shows the error response of one panel. The top of the page shows a lost connection, and the
 * errors that concern all panels.
 *
 * @param {{ error: unknown }} props
 */
export function Problem({ error }) {
  if (!(error instanceof ResponseError) || error.isGeneral) return null;
  return html`<p class="problem" role="alert">${error.message}</p>`;
}

/**
 * Explains why the panels are dimmed. If the password has changed, the browser asks for the new one
 * only when it loads the page again.
 *
 * @param {{ error: ResponseError, isExplained: boolean }} props `isExplained` is true if the top
 *   line of the page gives the cause
 */
export function GeneralProblem({ error, isExplained }) {
  const login = html`<button type="button" onClick=${() => location.reload()}>Log in</button>`;
  return html`
    <p class="problem" role="alert">
      The page can’t read the locks, so anything below may be out of date.
      ${!isExplained && ` ${error.message}`} ${error.status === 401 && login}
    </p>
  `;
}
