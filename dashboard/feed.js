import { lockPath, withExactFields } from './names.js';

/** The server gives up on a partition without a leader after four seconds. */
const timeoutMs = 6_000;

/**
 * Sorting by age scans every key, which takes seconds for a million. A lock with 10,000 holders has
 * megabytes of details, which delay the other responses too.
 */
const slowTimeoutMs = 120_000;

const pauseMs = 2_000;

/** The pause after a slow response is this many times as long as the response took. */
const pausePerResponse = 5;
const pausePerScan = 20;

/** The server responded with an error. Any other error means that it didn't respond. */
export class ResponseError extends Error {
  /**
   * @param {number} status
   * @param {string} detail
   * @param {string} [code] the error code of the client port, with which `detail` starts
   */
  constructor(status, detail, code) {
    super(code === 'CLUSTERDOWN' ? sentenceOf(detail.slice(code.length + 1)) : detail);
    this.status = status;
    /** Whether the cause is an outage or the login, so that other requests fail too. */
    this.isGeneral = code === 'CLUSTERDOWN' || status === 401;
  }
}

/**
 * Whether the permissions of the user forbid the request.
 *
 * @param {unknown} error
 */
export function isForbidden(error) {
  return error instanceof ResponseError && error.status === 403;
}

/** The database that the page shows. */
export const shownDb = Number(new URLSearchParams(globalThis.location?.search).get('db'));

/**
 * Returns the URL of a resource. `?db=1` in the address of the page selects a database.
 *
 * @param {string} path
 * @param {number} [db]
 */
export function urlOf(path, db = shownDb) {
  // `origin` contains no password.
  const url = new URL(path, location.origin + location.pathname);
  // `searchParams` would replace the bytes in the query that aren't UTF-8.
  if (db !== 0) url.search += `${url.search && '&'}db=${db}`;
  return url;
}

/**
 * Sends a request to the HTTP port.
 *
 * @param {string} path
 * @param {RequestInit & { db?: number, mayBeSlow?: boolean }} [options]
 * @returns {Promise<any>} the decoded JSON
 * @throws {ResponseError}
 */
export async function request(path, { db, mayBeSlow, ...options } = {}) {
  const signal = AbortSignal.timeout(mayBeSlow ? slowTimeoutMs : timeoutMs);
  const response = await fetch(urlOf(path, db), { signal, ...options });
  const text = response.status === 204 ? 'null' : await response.text();
  const body = JSON.parse(text, text.includes('Base64"') ? withExactFields : undefined);
  if (!response.ok) throw new ResponseError(response.status, body.detail, body.code);
  return body;
}

/**
 * Returns a lock, or null if it is free.
 *
 * @param {string} name
 * @param {number} db
 * @returns {Promise<import('../src/inspection/lock-details.ts').LockDetails | null>}
 */
export function findLock(name, db) {
  return request(lockPath(name), { db, mayBeSlow: true }).catch((error) => {
    if (error instanceof ResponseError && error.status === 404) return null;
    throw error;
  });
}

/** @type {Set<{ error: unknown }>} */
const runningFeeds = new Set();

/** Returns an error that the page shows once, however many of its panels have got it. */
export function findGeneralError() {
  for (const { error } of runningFeeds) {
    if (error instanceof ResponseError && error.isGeneral) return error;
  }
  return undefined;
}

/**
 * Reads something from the server again and again while the page is visible.
 *
 * @template Data
 */
export class Feed {
  /** The latest data, also after a later error. @type {Data | undefined} */
  data;
  /** Why the last request failed. @type {unknown} */
  error;
  /** When `data` was received. */
  receivedAtMs = 0;
  #run = 0;
  #load;
  #onChange;
  #isScan;
  /** The latest load that scans every key. @type {Promise<unknown> | undefined} */
  #scan;

  /**
   * @param {() => Promise<Data>} load
   * @param {() => void} onChange
   * @param {() => boolean} [isScan] whether the next load scans every key
   */
  constructor(load, onChange, isScan = () => false) {
    this.#load = load;
    this.#onChange = onChange;
    this.#isScan = isScan;
  }

  /** The time since `data` was received. Without new data, it stops, and so do all times shown. */
  get ageMs() {
    return Math.min(Date.now() - this.receivedAtMs, 2 * pauseMs);
  }

  /** Starts, or reads again without a pause. */
  async start() {
    runningFeeds.add(this);
    this.#run += 1;
    const run = this.#run;
    while (run === this.#run) {
      await untilVisible();
      const isScan = this.#isScan();
      // Otherwise, each letter of a search would start another scan while the last one still runs.
      if (isScan) await this.#scan;
      if (run !== this.#run) return;
      const startMs = performance.now();
      const loading = this.#load().then(
        (data) => ({ data, error: undefined }),
        (error) => ({ data: this.data, error }),
      );
      if (isScan) this.#scan = loading;
      const { data, error } = await loading;
      if (run !== this.#run) return;
      if (error === undefined) this.receivedAtMs = Date.now();
      this.data = data;
      this.error = error;
      this.#onChange();
      const tookMs = error === undefined || isScan ? performance.now() - startMs : 0;
      // A response may have waited for a paused node, which must not leave the page outdated.
      const restMs = isScan
        ? pausePerScan * tookMs
        : pausePerResponse * Math.min(tookMs, timeoutMs);
      await pause(Math.max(pauseMs, restMs));
    }
  }

  stop() {
    runningFeeds.delete(this);
    this.#run += 1;
  }
}

/** @param {string} text */
function sentenceOf(text) {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/** @param {number} ms */
function pause(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

async function untilVisible() {
  while (document.hidden) {
    await new Promise((resolve) =>
      document.addEventListener('visibilitychange', resolve, { once: true }),
    );
  }
}
