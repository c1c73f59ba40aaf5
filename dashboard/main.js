import {
  addressWith,
  dbCount,
  findLockName,
  followAddress,
  hasWrongDb,
  parameter,
  shownDb,
} from './address.js';
import { Attention } from './attention.js';
import { healthOf, Nodes, readCluster, Warnings } from './cluster.js';
import { DatabaseSelector } from './databases.js';
import { Feed, findGeneralError, isForbidden, login, request } from './feed.js';
import { Findings } from './findings.js';
import { shortText } from './format.js';
import { html } from './html.js';
import { LockList } from './lock-list.js';
import { LockPage } from './lock-page.js';
import { LoginForm } from './login.js';
import { displayText } from './names.js';
import { Aging, GeneralProblem } from './notices.js';
import { Numbers, withSample } from './numbers.js';
import { Component, createRef, render } from './packages/preact.js';
import { rememberPlace, restorePlace } from './place.js';
import { findAged, RecoveryNotice } from './recovery.js';

const brand = () => html`
  <a class="brand" href="#/">
    <img src="icon.svg" alt="" width="20" height="20" />
    Fencepost
  </a>
`;

/**
 * Shows the login or the dashboard. No data outlasts the login that has read it.
 *
 * @extends {Component<{}>}
 */
class Page extends Component {
  /** `offered`: the user has opened the form, although the server doesn't insist on a login. */
  state = { form: /** @type {'closed' | 'offered' | 'needed'} */ ('closed'), notice: '' };

  componentDidMount() {
    const update = () => document.hidden || this.setState({});
    login.onRefused = () => {
      if (this.state.form === 'needed') return;
      const notice = login.authorization && 'The server no longer accepts your login.';
      login.authorization = '';
      this.setState({ form: 'needed', notice });
    };
    followAddress(() => this.setState({}));
    // Times on the page advance between two responses, and so does the age of its data.
    setInterval(update, 1_000);
    document.addEventListener('visibilitychange', update);
  }

  /** @param {string} authorization */
  #useLogin = (authorization) => {
    login.authorization = authorization;
    this.setState({ form: 'closed', notice: '' });
  };

  render() {
    const { form, notice } = this.state;
    const logOut = () => this.#useLogin('');
    if (form === 'closed') {
      const onSwitch = login.authorization ? logOut : () => this.setState({ form: 'offered' });
      return html`<${Dashboard} key=${login.authorization} onSwitch=${onSwitch} />`;
    }
    document.title = 'Log in – Fencepost';
    const onCancel = form === 'offered' ? logOut : undefined;
    return html`
      <header class="top">${brand()}</header>
      <${LoginForm} notice=${notice} onLogin=${this.#useLogin} onCancel=${onCancel} />
    `;
  }
}

/** @typedef {{ onSwitch: () => void }} DashboardProps */

/**
 * The header, and the view that the address names.
 *
 * @extends {Component<DashboardProps>}
 */
class Dashboard extends Component {
  /** @type {Feed<{ name: string }>} */
  #user = new Feed(
    () => request('v1/user', { db: 0 }),
    () => {
      if (this.#user.data !== undefined) this.#user.stop();
      this.setState({});
    },
  );
  /** @type {Feed<import('./cluster.js').Cluster>} */
  #cluster = new Feed(readCluster, () => this.setState({}));
  /** @type {readonly import('./numbers.js').Sample[]} */
  #samples = [];
  #stats = new Feed(
    async () => {
      const stats = await request('v1/stats', { db: 0 });
      this.#samples = withSample(this.#samples, stats);
      return stats;
    },
    () => this.setState({}),
  );

  componentDidMount() {
    for (const feed of [this.#user, this.#cluster, this.#stats]) void feed.start();
  }

  componentWillUnmount() {
    for (const feed of [this.#user, this.#cluster, this.#stats]) feed.stop();
  }

  render() {
    const recovery = findAged(this.#stats.data?.recovery, this.#stats.ageMs);
    const { level, title, text } = healthOf(this.#cluster, recovery !== undefined);
    const problem = findGeneralError();
    const { data: cluster, isOld } = this.#cluster;
    const { databases: listed, held = 0 } = this.#stats.data ?? {};
    // The stats list no databases for a user who may not run INFO.
    const databases = listed?.length === 0 && held > 0 ? undefined : listed;
    const hasStats = this.#stats.data !== undefined || this.#stats.error !== undefined;
    const lags = this.#stats.isOld ? undefined : this.#stats.data?.lags;
    const nodes = cluster && html`<${Nodes} cluster=${cluster} lags=${lags} isOld=${isOld} />`;
    // A node reports the states of its peers even without a majority, and they explain the outage.
    const showsNodesFirst = !isOld && (level === 'bad' || problem !== undefined);
    const user = this.#user.data?.name;
    return html`
      <header class="top">
        ${brand()}
        <${DatabaseSelector} databases=${databases} />
        <p role="status" class=${`health ${level}`}><b>${title}</b> <span>${text}</span></p>
        <p class="user">
          ${user !== undefined && html`<span>User <b class="code">${shortText(user)}</b></span>`}
          <button type="button" onClick=${this.props.onSwitch}>
            ${login.authorization ? 'Log out' : 'Log in'}
          </button>
        </p>
      </header>
      ${recovery && html`<${Aging} feed=${this.#stats}><${RecoveryNotice} ...${{ recovery }} /><//>`}
      ${
        cluster?.warnings.length
          ? html`
              <${Aging} feed=${this.#cluster}>
                <${Warnings} cluster=${cluster} showsRecovery=${recovery !== undefined} />
              <//>
            `
          : null
      }
      ${showsNodesFirst && nodes}
      ${problem && html`<${GeneralProblem} error=${problem} isExplained=${level === 'bad'} />`}
      ${
        // The stats name the databases in which both pages look for locks.
        hasStats && this.#content(databases, recovery, !showsNodesFirst && nodes)
      }
    `;
  }

  /**
   * @param {OverviewProps['databases']} databases
   * @param {OverviewProps['recovery']} recovery
   * @param {unknown} nodes
   */
  #content(databases, recovery, nodes) {
    const name = findLockName();
    document.title = name === undefined ? 'Fencepost' : `${displayText(name)} – Fencepost`;
    if (hasWrongDb()) {
      return html`
        <main>
          <p class="problem" role="alert">
            There is no database “${shortText(parameter('db'))}”. The databases have the numbers 0
            to ${dbCount - 1}.
          </p>
          <p><a href=${addressWith({ db: '' })}>Show database 0</a></p>
        </main>
      `;
    }
    if (name !== undefined) {
      const key = `${shownDb()} ${name}`;
      return html`<${LockPage} key=${key} name=${name} databases=${databases} />`;
    }
    const numbers =
      !isForbidden(this.#stats.error) &&
      html`<${Aging} feed=${this.#stats}><${Numbers} samples=${this.#samples} /><//>`;
    return html`
      <${Overview} key=${shownDb()} ...${{ databases, recovery, numbers }}>${nodes}<//>
    `;
  }
}

/**
 * @typedef {{
 *   databases: readonly import('./databases.js').Database[] | undefined,
 *   recovery: import('../src/inspection/lock-details.ts').RecoveryState | undefined,
 *   numbers: unknown,
 *   children: unknown,
 * }} OverviewProps
 */

/**
 * @extends {Component<OverviewProps>}
 */
class Overview extends Component {
  /** @type {Feed<import('../src/inspection/doctor-report.ts').DoctorReport>} */
  #doctor = new Feed(
    () => request('v1/doctor', { db: 0 }),
    () => this.setState({}),
  );
  /** @type {import('preact').RefObject<HTMLElement | null>} */
  #main = createRef();

  componentDidMount() {
    void this.#doctor.start();
    if (this.#main.current) restorePlace(this.#main.current);
  }

  componentWillUnmount() {
    this.#doctor.stop();
  }

  render() {
    const { databases, recovery, numbers, children } = this.props;
    const findings = this.#doctor.data?.findings ?? [];
    return html`
      <main ref=${this.#main} onClick=${rememberPlace}>
        <h1 class="hidden">Overview</h1>
        <${Attention} ...${{ databases, recovery, findings }} />
        ${numbers}
        <${Findings} feed=${this.#doctor} />
        <${LockList} ...${{ databases, recovery }} />
        ${children}
      </main>
    `;
  }
}

render(html`<${Page} />`, document.body);
