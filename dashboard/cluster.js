import { isForbidden, ResponseError } from './feed.js';
import { count, time } from './format.js';
import { html } from './html.js';

/**
 * The response of `GET /v1/cluster`.
 *
 * @typedef {{
 *   cluster: string | null,
 *   node: number,
 *   state: string,
 *   nodes: { id: number, clientAddress: string, state: string, role: string }[],
 *   partitions: { id: number, leader: number | null, voters: number[], learners: number[] }[],
 * }} Cluster
 */

/**
 * Describes in a sentence whether clients can use their locks, and what to do if not.
 *
 * @param {import('./feed.js').Feed<Cluster>} feed
 * @returns {{ level: 'good' | 'warning' | 'bad', title: string, text: string }}
 */
export function healthOf({ data, error, receivedAtMs }) {
  if (isForbidden(error)) {
    const text = 'The page shows the locks that you may read, but not the state of the cluster.';
    return { level: 'warning', title: 'Your permissions are limited', text };
  }
  if (error instanceof ResponseError) {
    const title = error.status === 401 ? 'You are not logged in' : 'This node can’t respond yet';
    return { level: 'bad', title, text: error.message };
  }
  if (error !== undefined) {
    const since = receivedAtMs === 0 ? '' : `The page shows the state of ${time(receivedAtMs)}. `;
    const text = `${since}It reconnects automatically.`;
    return { level: 'bad', title: 'No connection to this node', text };
  }
  if (data === undefined) return { level: 'good', title: 'Connecting…', text: '' };
  const { nodes, partitions, state } = data;
  const leaderless = partitions.filter(({ leader }) => leader === null);
  const spare = spareCount(data);
  if (leaderless.length > 0 || spare < 0) {
    const isTotal = spare < 0 || leaderless.length === partitions.length;
    const title = isTotal ? 'The service is down' : 'The service is partly down';
    const text = spare < 0 ? 'Less than a majority of the nodes is reachable.' : `${state}.`;
    return { level: 'bad', title, text };
  }
  const down = nodes.filter((node) => node.state !== 'up').map(({ id }) => id);
  const title = 'The service is working';
  if (down.length === 0) {
    const text = nodes.length > 1 ? `All ${nodes.length} nodes are up.` : 'This is a single node.';
    return { level: 'good', title, text };
  }
  const names = down.length === 1 ? `Node ${down[0]} is` : `Nodes ${down.join(' and ')} are`;
  const text = spare > 0 ? 'Another node may fail.' : 'If another node fails, it stops working.';
  return { level: 'warning', title: `${names} unreachable`, text: `${title}. ${text}` };
}

/**
 * Returns how many more nodes may fail while every partition keeps a majority.
 *
 * @param {Cluster} cluster
 */
function spareCount({ nodes, partitions }) {
  const up = new Set(nodes.filter(({ state }) => state === 'up').map(({ id }) => id));
  const spares = partitions.map(({ voters }) => {
    const majority = Math.floor(voters.length / 2) + 1;
    return voters.filter((id) => up.has(id)).length - majority;
  });
  return Math.min(...spares);
}

/**
 * Lists the nodes, the partitions that each one leads, and how far it lags.
 *
 * @param {{ cluster: Cluster, lags: readonly import('./numbers.js').Lag[] }} props
 */
export function Nodes({ cluster: { node: self, nodes, partitions }, lags }) {
  return html`
    <section>
      <h2>Nodes</h2>
      <table class="nodes">
        <thead>
          <tr>
            <th scope="col">Node</th>
            <th scope="col">State</th>
            <th scope="col">Leads partitions</th>
            <th scope="col">Log</th>
          </tr>
        </thead>
        <tbody>
          ${nodes.map(({ id, clientAddress, state, role }) => {
            const about = [clientAddress, id === self && 'this node'].filter(Boolean).join(', ');
            const led = partitions.filter(({ leader }) => leader === id);
            const lag = lags.reduce(
              (sum, { node, entries }) => sum + (node === id ? entries : 0),
              0,
            );
            return html`
              <tr key=${id}>
                <th scope="row">
                  ${id} <small>${about}</small>
                </th>
                <td>
                  <span class=${`state ${state === 'up' ? 'good' : 'bad'}`}>${state}</span>
                  ${role !== 'voter' && ` (${role})`}
                </td>
                <td>${rangesOf(led.map((partition) => partition.id)) || 'none'}</td>
                <td>${logText(state, lag)}</td>
              </tr>
            `;
          })}
        </tbody>
      </table>
    </section>
  `;
}

/**
 * @param {string} state
 * @param {number} lag
 */
function logText(state, lag) {
  if (lag > 0) return `lags by ${count(lag)} ${lag === 1 ? 'entry' : 'entries'}`;
  return state === 'up' ? 'up to date' : 'unknown';
}

/**
 * Shortens a list of numbers: `1–3, 7`.
 *
 * @param {readonly number[]} numbers in ascending order
 */
function rangesOf(numbers) {
  /** @type {[number, number][]} */
  const ranges = [];
  for (const number of numbers) {
    const last = ranges.at(-1);
    if (last?.[1] === number - 1) last[1] = number;
    else ranges.push([number, number]);
  }
  return ranges
    .map(([first, last]) =>
      last > first + 1 ? `${first}–${last}` : [...new Set([first, last])].join(', '),
    )
    .join(', ');
}
