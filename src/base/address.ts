/**
 * Returns the host and port in the address of a node. The default port is 7379.
 *
 * @param address an IPv6 host can be in brackets
 */
export function splitAddress(address: string): { readonly host: string; readonly port: number } {
  const [, host = '', port = '7379'] = /^\[?(.*?)\]?(?::([0-9]+))?$/.exec(address) ?? [];
  return { host, port: Number(port) };
}
