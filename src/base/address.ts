/**
 * Returns the host and port in the address of a node. The default port is 7379.
 *
 * @param address an IPv6 host can be in brackets
 */
export function splitAddress(address: string): { readonly host: string; readonly port: number } {
  const [, host = '', port = '7379'] = /^\[?(.*?)\]?(?::([0-9]+))?$/.exec(address) ?? [];
  return { host, port: Number(port) };
}

/** Returns `host:port`. An IPv6 host gets brackets. */
export function joinAddress(host: string, port: number): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`;
}

/** Removes the brackets around an IPv6 host. */
export function withoutBrackets(host: string): string {
  return host.replace(/^\[(.*)\]$/, '$1');
}

/** Whether an IP address belongs to the loopback interface (RFC 1122, RFC 4291). */
export function isLoopbackAddress(address: string): boolean {
  const ip4 = address.startsWith('::ffff:') ? address.slice('::ffff:'.length) : address;
  return /^127\.\d+\.\d+\.\d+$/.test(ip4) || address === '::1';
}

/** Like `isLoopbackAddress`, but also accepts the name `localhost`. */
export function isLoopback(host: string): boolean {
  return host === 'localhost' || isLoopbackAddress(host);
}
