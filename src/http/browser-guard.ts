import type { Context } from 'hono';
import { Problem } from './problem.ts';
import type { Env } from './types.ts';

/*
 * A web site can make the browsers of its visitors send requests to this port, which the site
 * itself may not be able to reach. These checks refuse such requests.
 */

/** @throws Problem if another site makes the browser send the request */
export function refuseOtherSites({ req, env }: Context<Env>): void {
  const { 'sec-fetch-site': site, origin } = env.incoming.headers;
  if (site === undefined) {
    // Browsers send this header only to trustworthy origins, but `Origin` with every change.
    if (origin === undefined || hostOf(origin) === hostOf(req.url)) return;
  } else {
    const isLink = req.method === 'GET' && req.header('sec-fetch-mode') === 'navigate';
    if (site === 'same-origin' || site === 'none' || isLink) return;
  }
  throw new Problem(403, 'requests from other web sites are refused');
}

/**
 * Refuses host names that a web site could have. Otherwise, the site could point its own name to
 * this machine (DNS rebinding), and the browser would take both for the same site.
 *
 * @throws Problem
 */
export function refuseOtherHosts({ req }: Context<Env>): void {
  // Parsing a URL is slow, and nearly all requests name the same host.
  if (req.url.startsWith(acceptedStart)) return;
  const { hostname, origin } = new URL(req.url);
  if (ownHost.test(hostname)) {
    acceptedStart = `${origin}/`;
    return;
  }
  const advice = 'use the IP address of the server, or set a password (requirepass)';
  throw new Problem(421, `without a password, the host '${hostname}' is refused; ${advice}`);
}

/** The start of the last accepted URL. Its slash ends the host name. */
let acceptedStart = 'http://localhost/';

/** IP addresses, names without a dot, and domains that can't be registered. */
const ownHost = /^([0-9.]+|\[.+\]|[^.]+|.+\.(home\.arpa|internal|lan|local|localhost|svc|test))$/;

function hostOf(url: string): string | undefined {
  return URL.canParse(url) ? new URL(url).host : undefined;
}
