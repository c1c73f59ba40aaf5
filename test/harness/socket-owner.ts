import { execFile } from 'node:child_process';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { Socket } from 'node:net';

type Ports = Pick<Socket, 'localPort' | 'remotePort'>;

/**
 * Returns which of the processes has opened this loopback connection. On Linux, the socket
 * table in /proc lists an inode for each port, and a process's open files include the inodes of its
 * sockets.
 */
export async function findCaller(
  accepted: Ports,
  pids: readonly number[],
): Promise<number | undefined> {
  const inode = await inodeOf(accepted);
  if (inode === undefined) return undefined;
  return pids.find((pid) => socketsOf(pid).has(`socket:[${inode}]`));
}

/** Counts the process's connections to a loopback port on which the server has bytes to read. */
export function countUnreadConnections({ pid, port }: Record<'pid' | 'port', number>): number {
  const rows = readFileSync('/proc/net/tcp', 'utf8')
    .split('\n')
    .map((line) => {
      const [, local = '', remote = '', , queues = '', , , , , inode] = line.trim().split(/\s+/);
      return { local, remote, unreadBytes: Number.parseInt(queues.slice(9), 16), inode };
    })
    .filter(({ local, remote }) => [local, remote].some((end) => end.endsWith(`:${hexOf(port)}`)));
  const own = socketsOf(pid);
  const callers = rows
    .filter(({ inode }) => own.has(`socket:[${inode}]`))
    .map(({ local }) => local);
  return rows.filter(({ remote, unreadBytes }) => unreadBytes > 0 && callers.includes(remote))
    .length;
}

/** Returns a function that counts the process's connections to the ports that have closed. */
export function watchConnections(pid: number, ports: readonly number[]): () => number {
  const own = socketsOf(pid);
  const watched = readFileSync('/proc/net/tcp', 'utf8')
    .split('\n')
    .map((line) => line.trim().split(/\s+/))
    .filter(([, , remote]) => ports.some((port) => remote?.endsWith(`:${hexOf(port)}`)))
    .map((row) => `socket:[${row[9]}]`)
    .filter((socket) => own.has(socket));
  return () => {
    const open = socketsOf(pid);
    return watched.filter((socket) => !open.has(socket)).length;
  };
}

/**
 * Both ports must match, because connections to different servers can share a local port. Another
 * process searches the table: with thousands of sockets, that would stall every link of a proxy.
 */
async function inodeOf({ remotePort = 0, localPort = 0 }: Ports): Promise<string | undefined> {
  const pattern = `:${hexOf(remotePort)} [0-9A-F]*:${hexOf(localPort)} `;
  const lines = await new Promise<string>((resolve, reject) => {
    execFile('grep', [pattern, '/proc/net/tcp'], (error, output) => {
      // The exit code 1 means that no line matches.
      if (error === null || error.code === 1) resolve(output);
      else reject(error);
    });
  });
  return lines
    .split('\n')
    .map((line) => line.trim().split(/\s+/)[9] ?? '0')
    .find((inode) => inode !== '0');
}

function hexOf(port: number): string {
  return port.toString(16).toUpperCase().padStart(4, '0');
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
