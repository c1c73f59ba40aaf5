import { shownDb } from './address.js';
import { sentenceOf } from './format.js';
import { lockPath, withExactFields } from './names.js';

/** The server gives up on a partition without a leader after four seconds. */
const timeoutMs = 6_000;

/**
 * Sorting by age scans every key, which takes seconds for a million. A lock with 10,000 holders has
 * megabytes of details, which delay the other responses too.
 */
const slowTimeoutMs = 120_000;

/** The time from one request to the next. */
const periodMs = 2_000;

/** Data is old if the server hasn't confirmed it for this long. */
const freshMs = 5_000;

/** The pause after a scan is this many times as long as scans take. */
const pausePerScan = 20;

/** The server responded with an error. Any other error means that it didn't respond. */
export class ResponseError extends Error {
  /**
   * @param {number} status
   * @param {string} detail
   * @param {string} [code] the error code of the client port, with which `detail` starts
   */
  constructor(status, detail, code) {
    const isOutage = code === 'CLUSTERDOWN' || code === 'TRYAGAIN';
    super(isOutage ? sentenceOf(detail.slice(code.length + 1)) : detail);
    this.status = status;
    this.code = code;
    /** Whether the cause is an outage or the connection, so that other requests fail too. */
    this.isGeneral = isOutage || code === 'DENIED' || [401, 421].includes(status);
  }
}

/**
 * Whether the permissions of the user forbid the request.
 *
 * @param {unknown} error
 */
export function isForbidden(error) {
  return error instanceof ResponseError && error.code === 'NOPERM';
}

/** The login of all requests. Only this object has the password, so a reload forgets it. */
export const login = {
  /** The value of the header `Authorization`; '' for none. */
  authorization: '',
  /** Called if the server needs another login. */
  onRefused: () => {},
};

/**
 * Returns the URL of a resource.
 *
 * @param {string} path
 * @param {number} [db]
 */
export function urlOf(path, db = shownDb()) {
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
 * @param {Omit<RequestInit, 'headers'> & {
 *   headers?: Record<string, string>,
 *   db?: number,
 *   mayBeSlow?: boolean,
 *   authorization?: string,
 * }} [options]
 * @returns {Promise<any>} the decoded JSON
 * @throws {ResponseError}
 */
export async function request(path, options = {}) {
  const { db, mayBeSlow, authorization = login.authorization, ...init } = options;
  const signal = AbortSignal.timeout(mayBeSlow ? slowTimeoutMs : timeoutMs);
  const headers = {
    ...init.headers,
    ...(authorization && { Authorization: authorization }),
    // Keeps the browser from showing its own prompt for a password.
    'X-Requested-With': 'fetch',
  };
  const response = await fetch(urlOf(path, db), { signal, ...init, headers });
  if (response.status === 401 && authorization === login.authorization) login.onRefused();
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

/** @type {Set<Feed<unknown>>} */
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
  /** When `data` was requested. The server has read it at some time after that. */
  askedAtMs = 0;
  #run = 0;
  #isLoading = false;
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
    return Math.min(Date.now() - this.receivedAtMs, freshMs);
  }

  /** Whether `data` may no longer be true. */
  get isOld() {
    if (this.data === undefined) return false;
    return this.error !== undefined || Date.now() - this.askedAtMs > freshMs;
  }

  /** Starts, or reads again without a pause. */
  async start() {
    runningFeeds.add(this);
    this.#run += 1;
    const run = this.#run;
    let lastTookMs = 0;
    while (run === this.#run) {
      await untilVisible();
      const isScan = this.#isScan();
      // Otherwise, each letter of a search would start another scan while the last one still runs.
      if (isScan) await this.#scan;
      if (run !== this.#run) return;
      const startMs = Date.now();
      const loading = this.#load().then(
        (data) => ({ data, error: undefined }),
        (error) => ({ data: this.data, error }),
      );
      if (isScan) this.#scan = loading;
      this.#isLoading = true;
      const { data, error } = await loading;
      if (run !== this.#run) return;
      this.#isLoading = false;
      if (error === undefined) {
        this.askedAtMs = startMs;
        this.receivedAtMs = Date.now();
      }
      const isReconnected = error === undefined && isConnectionError(this.error);
      this.data = data;
      this.error = error;
      if (isReconnected) Feed.#catchUp();
      this.#onChange();
      const tookMs = error === undefined ? Date.now() - startMs : 0;
      // One slow response may have waited for a paused node. Only two show that they are costly.
      const costMs = Math.min(tookMs, lastTookMs);
      lastTookMs = tookMs;
      const restMs = isScan ? pausePerScan * costMs : Math.min(costMs, periodMs);
      await pause(Math.max(periodMs - tookMs, restMs));
    }
  }

  /** A request from before the reconnect may wait for its long timeout, without any response. */
  static #catchUp() {
    for (const feed of runningFeeds) {
      const isWaiting = feed.isOld && feed.#isLoading;
      if (isWaiting && !feed.#isScan()) void feed.start();
    }
  }

  stop() {
    runningFeeds.delete(this);
    this.#run += 1;
  }
}

/** @param {unknown} error */
function isConnectionError(error) {
  return error !== undefined && !(error instanceof ResponseError);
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
