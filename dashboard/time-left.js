import { wholeSeconds } from './format.js';
import { html } from './html.js';
import { Component, createRef } from './packages/preact.js';

/** A full bar stands for this time or more, so that the bars of different locks are comparable. */
export const fullMs = 30_000;

/** @typedef {{ ttlMs: number, ageMs: number }} TimeLeftProps */

/**
 * The remaining time of a lease as a bar and as text.
 *
 * @extends {Component<TimeLeftProps>}
 */
export class TimeLeft extends Component {
  /** @type {import('preact').RefObject<HTMLElement | null>} */
  #bar = createRef();
  /** @type {Animation | undefined} */
  #animation;
  #endsAtMs = 0;

  get #leftMs() {
    return Math.max(0, this.props.ttlMs - this.props.ageMs);
  }

  render() {
    if (this.props.ttlMs < 0) return html`<span class="time-left">never expires</span>`;
    return html`
      <span class="time-left">
        <span class="meter" aria-hidden="true"><span ref=${this.#bar}></span></span>
        <span class="number">${wholeSeconds(this.#leftMs)}</span>
      </span>
    `;
  }

  componentDidMount() {
    this.#animate();
  }

  componentDidUpdate() {
    this.#animate();
  }

  /** Lets the browser shrink the bar, unless it already does so at the right speed. */
  #animate() {
    const leftMs = this.#leftMs;
    const endsAtMs = performance.now() + leftMs;
    if (Math.abs(endsAtMs - this.#endsAtMs) < 100) return;
    this.#endsAtMs = endsAtMs;
    this.#animation?.cancel();
    this.#animation = this.#bar.current?.animate(
      [{ transform: 'scaleX(1)' }, { transform: 'scaleX(0)' }],
      { duration: fullMs, delay: leftMs - fullMs, fill: 'both' },
    );
  }
}
