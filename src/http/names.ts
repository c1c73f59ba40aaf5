import { IncomingMessage } from 'node:http';
import { z } from '@hono/zod-openapi';
import type { Context } from 'hono';
import { getPath } from 'hono/utils/url';
import { lossyText } from '../base/json-text.ts';
import { decodeText, displayText, encodeText } from '../base/lossless-text.ts';
import { Problem } from './problem.ts';
import type { Env } from './types.ts';

/*
 * Names, owners and patterns are bytes, which the routes handle as lossless text. Hono and `URL`
 * would change some of them, so they are read from the request line as the client sent it.
 */

/** Also accepts the alphabet for URLs. In a query, an unencoded `+` arrives as a space. */
export const base64 = z
  .string()
  .regex(/^([\w+/ -]{4})*([\w+/ -]{2}(==)?|[\w+/ -]{3}=?)?$/, 'must be base64');

/** Stands in the path for a name that is in the query. */
const placeholder = '-';

const lockPath = /^\/v1\/locks\/[^/?#]+(\/(waiters|history|state|force))?(?=[?#]|$)/;

/** Returns the path that selects the route. The name of a lock in it remains encoded. */
export function pathOf(request: Request, options?: { env?: object }): string {
  const incoming: unknown = Reflect.get(options?.env ?? {}, 'incoming');
  const sent = (incoming instanceof IncomingMessage && incoming.url) || '';
  const match = lockPath.exec(sent) ?? lockPath.exec(new URL(request.url).pathname);
  return match?.[0] ?? getPath(request);
}

/**
 * Returns the name of the lock. Clients remove `.` and `..` from a path, and it can't have an empty
 * part, so the name may be in the query instead.
 *
 * @throws Problem if the path and the query name different locks
 */
export function nameOf(c: Context<Env>): string {
  const inPath = decodePercents(/^\/v1\/locks\/([^/]*)/.exec(c.req.path)?.[1] ?? '');
  const inQuery = findBytes('name', findQuery(c, 'name'), findQuery(c, 'nameBase64'));
  if (inQuery === undefined || inQuery === inPath) return inPath;
  if (inPath === placeholder) return inQuery;
  const advice = `to give the name in the query, use the path /v1/locks/${placeholder}`;
  throw new Problem(400, `the path and the query name different locks; ${advice}`);
}

interface OwnerFields {
  readonly owner?: string | undefined;
  readonly ownerBase64?: string | undefined;
}

export function findOwner({ owner, ownerBase64 }: OwnerFields): string | undefined {
  // A script with a misspelt variable sends an empty owner.
  if (owner === '' && ownerBase64 === undefined) throw new Problem(400, 'owner: must not be empty');
  return findBytes('owner', owner, ownerBase64);
}

/** @throws Problem if there is no owner */
export function getOwner(fields: OwnerFields): string {
  const owner = findOwner(fields);
  if (owner === undefined) throw new Problem(400, 'owner: is missing');
  return owner;
}

/** Returns the first query parameter with this name. */
export function findQuery(c: Context<Env>, name: string): string | undefined {
  const query = /\?([^#]*)/.exec(c.env.incoming.url ?? '')?.[1];
  // Usually, the parameter is absent. Only a percent sign could hide its name.
  if (query === undefined || !(query.includes(name) || query.includes('%'))) return undefined;
  for (const pair of query.replaceAll('+', ' ').split('&')) {
    const end = pair.includes('=') ? pair.indexOf('=') : pair.length;
    if (decodePercents(pair.slice(0, end)) === name) return decodePercents(pair.slice(end + 1));
  }
  return undefined;
}

/** Returns a name or an owner for use in a message. */
export function shown(text: string): string {
  const display = displayText(text);
  return display === text ? `'${text}'` : display;
}

/** A client may send both forms, as it has received them. */
function findBytes(field: string, text?: string, encoded?: string): string | undefined {
  // Go writes an unused text as "".
  if (encoded !== undefined && (encoded !== '' || !text)) {
    const exact = decodeText(Buffer.from(encoded.replaceAll(' ', '+'), 'base64'));
    if (!text || lossyText(text) === lossyText(exact)) return exact;
    throw new Problem(400, `${field} and ${field}Base64 differ; send only one of them`);
  }
  if (text === undefined || !/\p{Cs}/u.test(text)) return text;
  // These stand for no byte. If they became U+FFFD, different owners would share a lock.
  if (/(?![\udc80-\udcff])\p{Cs}/u.test(text)) {
    throw new Problem(400, `${field}: has an unpaired surrogate; send bytes as ${field}Base64`);
  }
  return decodeText(encodeText(text));
}

/** @param sent a part of the request line, in which each character is a byte */
function decodePercents(sent: string): string {
  if (!/[%\x80-\uffff]/.test(sent)) return sent;
  const byteOf = (_: string, hex: string) => String.fromCharCode(Number.parseInt(hex, 16));
  return decodeText(sent.replace(/%([0-9a-f]{2})/gi, byteOf));
}
