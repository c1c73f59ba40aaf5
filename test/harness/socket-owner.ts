import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { Socket } from 'node:net';

type Ports = Pick<Socket, 'localPort' | 'remotePort'>;

/**
 * Returns which of the processes has opened this loopback connection. On Linux, the socket
 * table in /proc lists an inode for each port, and a process's open files include the inodes of its
 * sockets.
 */
export function findCaller(accepted: Ports, pids: readonly number[]): number | undefined {
  const inode = inodeOf(accepted);
  if (inode === undefined) return undefined;
  return pids.find((pid) => socketsOf(pid).has(`socket:[${inode}]`));
}

/** Both ports must match, because connections to different servers can share a local port. */
function inodeOf({ remotePort = 0, localPort = 0 }: Ports): string | undefined {
  for (const line of readFileSync('/proc/net/tcp', 'latin1').split('\n')) {
    const [, from = '', to = '', , , , , , , inode = '0'] = line.trim().split(/\s+/);
    if (portOf(from) === remotePort && portOf(to) === localPort && inode !== '0') return inode;
  }
  return undefined;
}

function portOf(address: string): number {
  return Number.parseInt(address.slice(-4), 16);
}

function socketsOf(pid: number): ReadonlySet<string> {
  const found = new Set<string>();
  try {
    for (const name of readdirSync(`/proc/${pid}/fd`)) {
      try {
        found.add(readlinkSync(`/proc/${pid}/fd/${name}`));
      } catch {
        // The file was closed in the meantime.
      }
    }
  } catch {
    // The process has ended.
  }
  return found;
}
