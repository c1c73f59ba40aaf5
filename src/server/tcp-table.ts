import { open } from 'node:fs/promises';
import { type Socket, SocketAddress } from 'node:net';
import { endianness } from 'node:os';

/**
 * Returns the connections that have unacknowledged or unsent data, by `keyOf`. The value is the
 * number of retransmissions or window probes in a row that got no answer. It stays 0 for a live
 * client that doesn't read, because its kernel answers the probes.
 *
 * Only Linux has these tables. Elsewhere, the result is empty.
 */
export async function readBacklogs(): Promise<ReadonlyMap<string, number>> {
  const backlogs = new Map<string, number>();
  // One read at a time, so that the store has the rest of the thread pool.
  for (const path of ['/proc/net/tcp', '/proc/net/tcp6']) {
    // A table is also missing if IPv6 is turned off.
    await readTable(path, backlogs).catch(() => undefined);
  }
  return backlogs;
}

type Ends = Pick<Socket, 'localAddress' | 'localPort' | 'remoteAddress' | 'remotePort'>;

/** Identifies a connection. The tables don't show the interface of a link-local address. */
export function keyOf({ localAddress, localPort, remoteAddress, remotePort }: Ends): string {
  return `${localAddress} ${localPort} ${remoteAddress} ${remotePort}`.replace(/%\S*/g, '');
}

/** Adds the rows in `text` that have data in their send queue. */
export function parseRows(text: string, backlogs: Map<string, number>): void {
  for (const [, local = '', remote = '', retransmits = '', probes = ''] of text.matchAll(row)) {
    const [localAddress, localPort] = endOf(local);
    const [remoteAddress, remotePort] = endOf(remote);
    const key = keyOf({ localAddress, localPort, remoteAddress, remotePort });
    backlogs.set(key, Number.parseInt(retransmits, 16) + Number(probes));
  }
}

/**
 * The columns are: number, local and remote end, state, send and receive queue, timer,
 * retransmissions, user and probes. Only the states ESTABLISHED and CLOSE_WAIT can still send.
 */
const row = /^ *\d+: (\S+) (\S+) 0[18] (?!0{8})\S+ \S+ (\w+) +\d+ +(\d+) /gm;

/** The kernel returns a page for each read, so parsing never blocks the event loop. */
async function readTable(path: string, backlogs: Map<string, number>): Promise<void> {
  const file = await open(path, 'r');
  try {
    const buffer = Buffer.allocUnsafe(64 * 1024);
    for (let rest = ''; ;) {
      const { bytesRead } = await file.read(buffer, 0, buffer.length, null);
      if (bytesRead === 0) return;
      const text = rest + buffer.toString('latin1', 0, bytesRead);
      const end = text.lastIndexOf('\n') + 1;
      parseRows(text.slice(0, end), backlogs);
      rest = text.slice(end);
    }
  } finally {
    await file.close();
  }
}

/** An address is printed as words of 32 bits, in the byte order of the machine. */
function endOf(text: string): readonly [address: string, port: number] {
  const [words = '', port = ''] = text.split(':');
  const bytes = Buffer.from(words, 'hex');
  if (endianness() === 'LE') bytes.swap32();
  return [addressOf(bytes), Number.parseInt(port, 16)];
}

/** Spells an address as sockets do. */
function addressOf(bytes: Buffer): string {
  if (bytes.length === 4) return bytes.join('.');
  const address = bytes.toString('hex').replace(/(.{4})(?!$)/g, '$1:');
  return new SocketAddress({ address, family: 'ipv6' }).address;
}
