import { withoutBrackets } from '../../base/address.ts';
import { FencepostError } from '../../base/errors.ts';

/** The parts of a `redis://` or `rediss://` URL. Those that it omits are undefined. */
export interface RedisUrl {
  /** An IPv6 address has no brackets. */
  readonly host: string;
  /** The caller chooses the default: Redis and Fencepost use different ports. */
  readonly port: number | undefined;
  readonly username: string | undefined;
  readonly password: string | undefined;
  readonly database: number | undefined;
  readonly usesTls: boolean;
}

/**
 * Parses `redis[s]://[[user][:password]@]host[:port][/database][?db=…&password=…]`. As in
 * redis-cli, a login without a colon is a password. `valkey://` and `valkeys://` mean the same.
 *
 * @throws FencepostError if the URL is invalid. It never quotes the URL: after a typing error, any
 *   part may belong to the password
 */
export function parseRedisUrl(text: string): RedisUrl {
  const [, tls, authority = ''] = /^(?:redis|valkey)(s?):\/\/([^/?#]*)/i.exec(text) ?? [];
  if (tls === undefined) throw invalid('it must start with redis:// or rediss://');
  // `URL` would silently drop these characters, also from a password.
  if (/\p{Cc}/u.test(text)) throw invalid('it contains a line break or another control character');
  const rest = text.slice(text.indexOf('://') + '://'.length + authority.length);
  // In `redis://user:12/34@host`, `URL` would take the login for the address.
  if (/[@#]/.test(rest)) throw invalid(encodingAdvice);
  if (!URL.canParse(text)) throw invalid(`its host or port is invalid; ${encodingAdvice}`);
  const url = new URL(text);
  if (url.hostname === '') throw invalid('it has no host');
  if (isPort(url.hostname)) throw invalid(`it has no host; write 127.0.0.1:${url.hostname}`);
  if (url.port === '0') throw invalid('its port must be between 1 and 65535');
  const query = parseQuery(url.search);
  const hasColon = /:.*@/.test(authority);
  const [username, password] = hasColon ? [url.username, url.password] : ['', url.username];
  return {
    host: withoutBrackets(decode(url.hostname)),
    port: url.port === '' ? undefined : Number(url.port),
    username: decode(username) || undefined,
    password: onlyOne('password', [decode(password), query.get('password')]),
    database: parseDatabase(onlyOne('database', [url.pathname.slice(1), query.get('db')])),
    usesTls: tls !== '',
  };
}

/** The resolver would take such a host for the number of an IP address. */
export function isPort(host: string): boolean {
  // `0` is the usual short form of 0.0.0.0.
  return /^[1-9]\d{0,4}$/.test(host);
}

const encodingAdvice = 'percent-encode / ? # @ and % in the user and the password';

/** Rejects the options of other libraries, because ignoring one such as `ssl=true` is unsafe. */
function parseQuery(search: string): ReadonlyMap<string, string> {
  const query = new Map<string, string>();
  for (const pair of search.slice(1).split('&')) {
    if (pair === '') continue;
    const [, name, value = ''] = /^(db|password)=(.*)$/.exec(pair) ?? [];
    if (name === undefined || query.has(name)) {
      throw invalid('its query may only contain db and password, once each');
    }
    query.set(name, decode(value));
  }
  return query;
}

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    throw invalid(`it contains a % that encodes no UTF-8 character; ${encodingAdvice}`);
  }
}

function onlyOne(what: string, values: readonly (string | undefined)[]): string | undefined {
  const [value, other] = new Set(values.filter(Boolean));
  if (other !== undefined) throw invalid(`it has two different values for the ${what}`);
  return value;
}

function parseDatabase(text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  if (!/^[0-9]{1,9}$/.test(text)) throw invalid('its database must be a number, such as /0');
  return Number(text);
}

function invalid(problem: string): FencepostError {
  return new FencepostError('BAD_OPTION', `invalid URL: ${problem}`);
}
