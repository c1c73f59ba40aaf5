import { clientText, holderName } from './format.js';
import { html } from './html.js';
import { Connection } from './lock-table.js';
import { escapeInvisible } from './names.js';

/**
 * @import { HolderDetails } from '../src/inspection/lock-details.ts'
 * @typedef {'owner' | 'clientName' | 'clientAddress' | 'clientUser'} ClientField
 * @typedef {Pick<HolderDetails, ClientField>} ClientInfo
 */

/** @param {ClientInfo} client */
export function Client(client) {
  const { clientName, clientAddress, clientUser, owner } = client;
  // A client without a name and an owner already has its address as its name.
  const address = clientName || owner !== null ? clientAddress : null;
  const rest = clientText(null, address, clientUser);
  return html`<span class="client"><b>${holderName(client)}</b> <small>${rest}</small></span>`;
}

/**
 * The rows that show whether a holder is alive.
 *
 * @param {{ holder: HolderDetails }} props
 */
export function SignsOfLife({ holder }) {
  const text = escapeInvisible(holder.connectionText);
  return html`
    <div><dt>Connection</dt> <dd><${Connection} holder=${holder} text=${text} /></dd></div>
    <div><dt>Extended</dt> <dd>${escapeInvisible(holder.extensionText)}</dd></div>
  `;
}

/** @param {HolderDetails} holder */
export function holdId({ token, owner }) {
  return `${token} ${owner}`;
}
