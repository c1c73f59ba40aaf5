import { once } from 'node:events';
import { connect, createServer, type Server } from 'node:net';
import { pipeline } from 'node:stream';

/** The nodes listen here for peers, behind the firewall. */
export const peerHost = '127.0.0.2';

/**
 * Relays the nodes' peer ports. `LoopbackNetwork` would start a process to identify each caller,
 * which stalls the healthy links while the nodes of several clusters keep dialing.
 */
export class Firewall {
  /** Refuses new connections. That isolates a new node, while the others keep their links. */
  isBlocking = false;
  readonly #servers: Server[] = [];

  async relay(port: number): Promise<void> {
    const server = createServer({ noDelay: true }, (caller) => {
      if (this.isBlocking) caller.destroy();
      else pipeline(caller, connect({ host: peerHost, port, noDelay: true }), caller, () => {});
    });
    this.#servers.push(server);
    await once(server.listen(port, '127.0.0.1'), 'listening');
  }

  close(): void {
    for (const server of this.#servers) server.close();
  }
}
