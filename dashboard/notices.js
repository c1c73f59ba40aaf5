import { isForbidden, ResponseError, urlOf } from './feed.js';
import { time, wholeSeconds } from './format.js';
import { html } from './html.js';
import { escapeInvisible, lockPath } from './names.js';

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
 * Dims the data of a feed once it is old, and says how old it is.
 *
 * @param {{ feed: import('./feed.js').Feed<unknown>, children: unknown }} props
 */
export function Aging({ feed, children }) {
  return html`
    ${
      feed.isOld &&
      html`
        <p class="old">
          Not confirmed for ${wholeSeconds(Date.now() - feed.askedAtMs)}. This is the state
          of ${time(feed.askedAtMs)}.
        </p>
      `
    }
    <div class=${feed.isOld ? 'stale' : ''}>${children}</div>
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
  const text = escapeInvisible(error.message);
  if (!isForbidden(error)) return html`<p class="problem" role="alert">${text}</p>`;
  return html`<p class="denied">Your user may not read this. <small>${text}</small></p>`;
}

/**
 * Explains why the panels are dimmed.
 *
 * @param {{ error: ResponseError, isExplained: boolean }} props `isExplained` is true if the top
 *   line of the page gives the cause
 */
export function GeneralProblem({ error, isExplained }) {
  return html`
    <p class="problem" role="alert">
      The page can’t read the locks, so anything below may be out of date.
      ${!isExplained && ` ${error.message}`}
    </p>
  `;
}
