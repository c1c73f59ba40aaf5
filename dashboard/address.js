import { decodePercents } from './names.js';

/*
 * The address says what the page shows: `?db=1&search=order&sort=age#/locks/NAME`. It changes
 * without a reload, which would forget the password.
 */

export const dbCount = 16;

/**
 * Returns a parameter of the address, or ''.
 *
 * @param {string} name
 */
export function parameter(name) {
  return new URLSearchParams(location.search).get(name) ?? '';
}

/** Returns whether the address names a database that doesn't exist. */
export function hasWrongDb() {
  const text = parameter('db');
  return !/^\d*$/.test(text) || Number(text) >= dbCount;
}

/** Returns the database that the page shows. */
export function shownDb() {
  return hasWrongDb() ? 0 : Number(parameter('db'));
}

/** Returns the lock that the address names. */
export function findLockName() {
  const [, name] = /^#\/locks\/(.*)/.exec(location.hash) ?? [];
  return name && decodePercents(name);
}

/**
 * Returns the address with other parameters. An empty value removes its parameter.
 *
 * @param {Readonly<Record<string, string>>} changes
 */
export function addressWith(changes) {
  const query = new URLSearchParams(location.search);
  for (const [name, value] of Object.entries(changes)) {
    if (value === '') query.delete(name);
    else query.set(name, value);
  }
  const text = String(query);
  return `${location.pathname}${text && `?${text}`}${location.hash}`;
}

/**
 * Shows another address.
 *
 * @param {string} address
 * @param {{ replaces?: boolean }} [options] with `replaces`, Back skips the current address
 */
export function navigate(address, { replaces = false } = {}) {
  if (replaces) history.replaceState(null, '', address);
  else history.pushState(null, '', address);
  dispatchEvent(new PopStateEvent('popstate'));
}

/**
 * Follows the links of the page, and reports each change of the address.
 *
 * @param {() => void} onChange
 */
export function followAddress(onChange) {
  addEventListener('popstate', onChange);
  addEventListener('click', (event) => {
    const link = event.target instanceof Element ? event.target.closest('a') : null;
    // These keys open another tab or window.
    if (link === null || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    navigate(link.href);
  });
}
