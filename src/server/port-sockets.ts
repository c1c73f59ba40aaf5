import { FencepostError } from '../base/errors.ts';
import type { Config } from '../config/config.ts';
import { closePorts, type ListenerPorts, listenOnPorts, type OpenPorts } from './listener.ts';
import { findSentinelPorts } from './sentinel-port.ts';
import { type CertificateFiles, clientCertificatesOf } from './tls.ts';

/** Opens each port for clients once, at the first step of the start that needs it. */
export class PortSockets {
  readonly main: ListenerPorts;
  readonly sentinel: ListenerPorts | undefined;
  readonly #opened = new Map<ListenerPorts, OpenPorts>();

  /** @throws FencepostError `BAD_OPTION` if two ports have the same number */
  constructor(config: Config, certificates: CertificateFiles | undefined) {
    this.main = portsOf(config, certificates);
    this.sentinel = findSentinelPorts(config, this.main);
  }

  /** @throws FencepostError if a port can't be used */
  async open(ports: ListenerPorts): Promise<OpenPorts> {
    const opened = this.#opened.get(ports) ?? (await listenOnPorts(ports));
    this.#opened.set(ports, opened);
    return opened;
  }

  async openAll(): Promise<void> {
    await this.open(this.main);
    if (this.sentinel !== undefined) await this.open(this.sentinel);
  }

  async close(): Promise<void> {
    await closePorts([...this.#opened.values()].flatMap((each) => [...each.plain, ...each.secure]));
  }
}

function portsOf(config: Config, certificates: CertificateFiles | undefined): ListenerPorts {
  const { hosts } = config;
  const port = config.number('port');
  const tlsPort = config.number('tls-port');
  const redlockPort = findRedlockPort(config);
  if (tlsPort === 0 || certificates === undefined) return { hosts, port, redlockPort };
  const clientCertificates = clientCertificatesOf(config);
  return { hosts, port, redlockPort, tls: { port: tlsPort, certificates, clientCertificates } };
}

/** @throws FencepostError `BAD_OPTION` if another of the node's ports has the same number */
function findRedlockPort(config: Config): number | undefined {
  const port = config.number('redlock-port');
  if (port === 0) return undefined;
  const others = ['port', 'tls-port', 'http-port', 'sentinel-port', 'peer-port'] as const;
  const same = others.find((name) => config.number(name) === port);
  if (same === undefined) return port;
  const problem = `--redlock-port ${port} is the same as --${same}; choose another one`;
  throw new FencepostError('BAD_OPTION', problem);
}
