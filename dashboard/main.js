import { Attention } from './attention.js';
import { healthOf, Nodes } from './cluster.js';
import { DatabaseSelector } from './databases.js';
import { Feed, findGeneralError, isForbidden, request } from './feed.js';
import { Findings } from './findings.js';
import { html } from './html.js';
import { LockList } from './lock-list.js';
import { LockPage } from './lock-page.js';
import { decodePercents, displayText } from './names.js';
import { GeneralProblem } from './notices.js';
import { Numbers, withSample } from './numbers.js';
import { Component, render } from './packages/preact.js';

/** @extends {Component<{}>} */
class Page extends Component {
  /** @type {Feed<import('./cluster.js').Cluster>} */
  #cluster = new Feed(
    () => request('v1/cluster'),
    () => this.setState({}),
  );
  /** @type {readonly import('./numbers.js').Sample[]} */
  #samples = [];
  #stats = new Feed(
    async () => {
      const stats = await request('v1/stats');
      this.#samples = withSample(this.#samples, stats);
      return stats;
    },
    () => this.setState({}),
  );

  componentDidMount() {
    void this.#cluster.start();
    void this.#stats.start();
    addEventListener('hashchange', () => this.setState({}));
    // Times on the page advance between two responses.
    setInterval(() => document.hidden || this.setState({}), 1_000);
  }

  render() {
    const { level, title, text } = healthOf(this.#cluster);
    const problem = findGeneralError();
    const isStale = [problem, this.#cluster.error, this.#stats.error].some(
      (error) => error !== undefined && !isForbidden(error),
    );
    const name = lockName();
    document.title = name === undefined ? 'Fencepost' : `${displayText(name)} – Fencepost`;
    const { data: cluster } = this.#cluster;
    const { databases: listed, held = 0 } = this.#stats.data ?? {};
    // The stats list no databases for a user who may not run INFO.
    const databases = listed?.length === 0 && held > 0 ? undefined : listed;
    const hasStats = this.#stats.data !== undefined || this.#stats.error !== undefined;
    const lags = this.#stats.error === undefined ? this.#stats.data?.lags : undefined;
    const nodes = cluster && html`<${Nodes} cluster=${cluster} lags=${lags} />`;
    // A node reports the states of its peers even without a majority, and they explain the outage.
    const showsNodesFirst = this.#cluster.error === undefined && (level === 'bad' || isStale);
    return html`
      <header class="top">
        <a class="brand" href="#/">
          <img src="icon.svg" alt="" width="20" height="20" />
          Fencepost
        </a>
        <${DatabaseSelector} databases=${databases} />
        <p role="status" class=${`health ${level}`}><b>${title}</b> <span>${text}</span></p>
      </header>
      ${showsNodesFirst && nodes}
      ${problem && html`<${GeneralProblem} error=${problem} isExplained=${level === 'bad'} />`}
      <div class=${isStale ? 'stale' : ''}>
      ${
        // The stats name the databases in which both pages look for locks.
        hasStats &&
        (name === undefined
          ? html`
              <${Overview} databases=${databases} samples=${this.#samples}>
                ${!showsNodesFirst && nodes}
              <//>
            `
          : html`<${LockPage} key=${name} name=${name} databases=${databases} />`)
      }
      </div>
    `;
  }
}

/**
 * @typedef {{
 *   databases: readonly import('./databases.js').Database[] | undefined,
 *   samples: readonly import('./numbers.js').Sample[],
 *   children: unknown,
 * }} OverviewProps
 */

/**
 * @extends {Component<OverviewProps>}
 */
class Overview extends Component {
  /** @type {Feed<import('../src/inspection/doctor-report.ts').DoctorReport>} */
  #doctor = new Feed(
    () => request('v1/doctor'),
    () => this.setState({}),
  );

  componentDidMount() {
    void this.#doctor.start();
  }

  componentWillUnmount() {
    this.#doctor.stop();
  }

  render() {
    const { databases, samples, children } = this.props;
    return html`
      <main>
        <h1 class="hidden">Overview</h1>
        <${Attention} databases=${databases} findings=${this.#doctor.data?.findings ?? []} />
        <${Numbers} samples=${samples} />
        <${Findings} feed=${this.#doctor} />
        <${LockList} databases=${databases} />
        ${children}
      </main>
    `;
  }
}

/** Returns the lock that the address names: `#/locks/NAME`. */
function lockName() {
  const [, name] = /^#\/locks\/(.*)/.exec(location.hash) ?? [];
  return name && decodePercents(name);
}

render(html`<${Page} />`, document.body);
