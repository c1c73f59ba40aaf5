/**
 * Whether Kubernetes has set a variable to describe a service, and not an operator.
 *
 * Every pod gets variables for each service of its namespace. For a service `fencepost-http`, they
 * are `FENCEPOST_HTTP_PORT=tcp://10.96.0.7:8379`, which has the name of a setting, and others such
 * as `FENCEPOST_HTTP_SERVICE_HOST` and `FENCEPOST_HTTP_PORT_8379_TCP_ADDR`.
 */
export function isServiceLink(name: string, value: string | undefined): boolean {
  if (/_SERVICE_(HOST|PORT(_\w+)?)$/.test(name)) return true;
  if (/_PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?$/.test(name)) return true;
  return name.endsWith('_PORT') && /^(tcp|udp|sctp):\/\/.+:\d+$/.test(value ?? '');
}

/** Returns the value of a variable, unless Kubernetes has set it for a service. */
export function findVariable(
  environment: Readonly<Record<string, string | undefined>>,
  name: string,
): string | undefined {
  return isServiceLink(name, environment[name]) ? undefined : environment[name];
}
