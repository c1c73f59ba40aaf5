import { displayText } from './names.js';

const space = '\u00a0';

/** Formats a number with thousands separators. Not for tokens, which people copy. */
export const count = new Intl.NumberFormat('en').format;

/**
 * Formats a noun with its number.
 *
 * @param {number} number
 * @param {string} noun
 */
export function plural(number, noun) {
  return `${count(number)}${space}${noun}${number === 1 ? '' : 's'}`;
}

/** @param {string} text */
export function sentenceOf(text) {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/**
 * Formats a length of time with at most two units. `spellDuration` does so for the server's texts.
 *
 * @param {number} ms
 */
export function duration(ms) {
  if (ms > 0 && ms < 999.5) return `${Math.round(ms)}${space}ms`;
  if (ms < 9_950) return `${Number((ms / 1_000).toFixed(1))}${space}s`;
  const seconds = Math.round(ms / 1_000);
  if (seconds < 60) return `${seconds}${space}s`;
  for (const [unit, length, part, partLength] of units) {
    if (seconds < length) continue;
    const rest = Math.floor((seconds % length) / partLength);
    const whole = `${Math.floor(seconds / length)}${space}${unit}`;
    return rest === 0 ? whole : `${whole}${space}${rest}${space}${part}`;
  }
  return '';
}

/** @type {readonly (readonly [string, number, string, number])[]} */
const units = [
  ['d', 86_400, 'h', 3_600],
  ['h', 3_600, 'min', 60],
  ['min', 60, 's', 1],
];

/**
 * Formats a length of time that changes every second.
 *
 * @param {number} ms
 */
export function wholeSeconds(ms) {
  return duration(1_000 * Math.round(ms / 1_000));
}

/**
 * Describes a client. Leaves out the user `default`, which is that of clients without a user name.
 *
 * @param {string | null | undefined} name
 * @param {string | null | undefined} address
 * @param {string | null | undefined} user
 */
export function clientText(name, address, user) {
  const client = [name, address].filter(Boolean).join(' at ');
  return !user || user === 'default' ? client : `${client} (user ${displayText(user)})`;
}

/**
 * Formats an owner. It is null if a library keeps the lock in a collection.
 *
 * @param {string | null} owner
 */
export function ownerText(owner) {
  return owner === null ? undefined : displayText(owner);
}

/**
 * Names a holder or a waiting client: by its client name, or else by its owner or its address.
 *
 * @param {{ owner: string | null, clientName: string | null, clientAddress: string | null }} client
 */
export function holderName({ owner, clientName, clientAddress }) {
  return shortText(clientName || (owner ?? clientAddress ?? 'unknown'));
}

/**
 * A key or an owner can have thousands of bytes. The page of the lock shows all of them.
 *
 * @param {string} text
 */
export function shortText(text) {
  const [start = ''] = /^.{0,200}/su.exec(text) ?? [];
  return start === text ? displayText(text) : `${displayText(start)}…`;
}

const clock = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' });
const calendar = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium', timeStyle: 'medium' });

/**
 * Formats a Unix time. Leaves out the date if it is today.
 *
 * @param {number} ms
 */
export function time(ms) {
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  return (isToday ? clock : calendar).format(date);
}
