import { addressWith, dbCount, hasWrongDb, navigate, shownDb } from './address.js';
import { plural } from './format.js';
import { html } from './html.js';
import { encodePercents } from './names.js';

/**
 * A database that has keys. The list of them is undefined for a user who may not read the stats.
 *
 * @typedef {{ db: number, keys: number }} Database
 */

/**
 * Returns the address of a lock's page. In the same database, it keeps the list's parameters.
 *
 * @param {string} name
 * @param {number} db
 */
export function lockUrl(name, db) {
  return `${db === shownDb() ? '' : `?db=${db}`}#/locks/${encodePercents(name)}`;
}

/**
 * Selects the database of the list and of a lock's page.
 *
 * @param {{ databases: readonly Database[] | undefined }} props
 */
export function DatabaseSelector({ databases }) {
  const options = Array.from({ length: dbCount }, (_, db) => {
    if (databases === undefined) return html`<option key=${db} value=${db}>Database ${db}</option>`;
    const keys = databases.find((each) => each.db === db)?.keys ?? 0;
    if (keys === 0 && db !== 0 && db !== shownDb()) return null;
    return html`<option key=${db} value=${db}>Database ${db} (${plural(keys, 'key')})</option>`;
  });
  /** @param {Event & { currentTarget: HTMLSelectElement }} event */
  const select = ({ currentTarget }) =>
    navigate(addressWith({ db: currentTarget.value, page: '' }));
  const value = hasWrongDb() ? '' : shownDb();
  return html`
    <select aria-label="Database" value=${value} onChange=${select}>${options}</select>
  `;
}

/**
 * Links to the other databases that have keys, for a page that has found nothing in its own.
 *
 * @param {{ databases: readonly Database[] | undefined, search?: string }} props
 */
export function OtherDatabases({ databases = [], search }) {
  const query = search ? `&search=${encodePercents(search)}` : '';
  const links = databases
    .filter(({ db }) => db !== shownDb())
    .map(
      ({ db, keys }, at) =>
        html`${at > 0 && ', '}<a href=${`?db=${db}${query}`}>database ${db}</a>
          ${` (${plural(keys, 'key')})`}`,
    );
  return links.length > 0 && html`<p class="elsewhere">Also look in ${links}.</p>`;
}
