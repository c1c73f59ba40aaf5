import { Chart } from './chart.js';
import { count, duration, plural } from './format.js';
import { html } from './html.js';
import { Component } from './packages/preact.js';

/**
 * Numbers for all locks. Every leader counts only its own `grants`, and `terms` changes with each
 * leader.
 *
 * @typedef {{ node: number, entries: number }} Lag the log entries that a node is missing
 * @typedef {{
 *   held: number,
 *   counters: number,
 *   waiters: number,
 *   longestWaitMs: number,
 *   grants: number,
 *   terms: number,
 *   lags: Lag[],
 *   recovery: import('../src/inspection/lock-details.ts').RecoveryState | null,
 * }} Stats
 * @typedef {Stats & { atMs: number, grantsPerSecond: number | null }} Sample
 */

const sampleCountMax = 300;

/**
 * Adds the stats to the earlier ones.
 *
 * @param {readonly Sample[]} samples
 * @param {Stats} stats
 * @returns {readonly Sample[]}
 */
export function withSample(samples, stats) {
  const atMs = Date.now();
  const last = samples.at(-1);
  const grantsPerSecond =
    last?.terms === stats.terms
      ? (1_000 * (stats.grants - last.grants)) / (atMs - last.atMs)
      : null;
  // The first sample has no rate, nor has the first one after a change of leaders.
  const known = samples.filter((sample) => sample.grantsPerSecond !== null);
  return [...known, { ...stats, atMs, grantsPerSecond }].slice(-sampleCountMax);
}

/**
 * @type {readonly {
 *   name: string,
 *   read: (sample: Sample) => number | null,
 *   format: (value: number) => string,
 *   note?: (sample: Sample) => string | false,
 * }[]}
 */
const numbers = [
  {
    name: 'Locks held',
    read: ({ held }) => held,
    format: count,
    note: ({ counters }) => counters > 0 && `and ${plural(counters, 'counter')}`,
  },
  { name: 'Clients waiting', read: ({ waiters }) => waiters, format: count },
  {
    name: 'Longest wait',
    read: ({ longestWaitMs }) => longestWaitMs,
    format: (ms) => (ms === 0 ? 'none' : duration(ms)),
  },
  {
    name: 'Grants per second',
    read: ({ grantsPerSecond }) => grantsPerSecond,
    format: (value) => count(value < 10 ? Number(value.toFixed(1)) : Math.round(value)),
  },
];

/** @typedef {{ samples: readonly Sample[] }} NumbersProps */

/**
 * The four most important numbers, with their last five minutes.
 *
 * @extends {Component<NumbersProps>}
 */
export class Numbers extends Component {
  /** The sample that the user points at. @type {{ selected: number | null | undefined }} */
  state = { selected: undefined };

  /** @param {number | null | undefined} selected */
  #select = (selected) => {
    if (selected !== this.state.selected) this.setState({ selected });
  };

  render() {
    const { samples } = this.props;
    const selected = samples[this.state.selected ?? -1];
    const sample = selected ?? samples.at(-1);
    const times = samples.map(({ atMs }) => atMs / 1_000);
    return html`
      <dl class="numbers">
        ${numbers.map(({ name, read, format, note }) => {
          const value = sample === undefined ? null : read(sample);
          return html`
            <div>
              <dt>
                ${name}
                ${selected && html`<small> ${duration(Date.now() - selected.atMs)} ago</small>`}
              </dt>
              <dd class="number">
                ${value === null ? '–' : format(value)} <small>${sample && note?.(sample)}</small>
              </dd>
              <${Chart} times=${times} values=${samples.map(read)} onSelect=${this.#select} />
            </div>
          `;
        })}
      </dl>
    `;
  }
}
