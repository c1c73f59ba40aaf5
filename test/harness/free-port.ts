import { randomInt } from 'node:crypto';
import { createServer, type Server } from 'node:net';

/*
 * Hands out loopback ports that no other test takes before their server listens, or while it
 * restarts. A process claims a block of ports by listening on the first one until it exits.
 *
 * All blocks are below the ephemeral range (32768 to 60999 on Linux), from which the system assigns
 * ports to outgoing connections. They are only in even thousands, because a server's default HTTP
 * port is its client port plus 1000.
 */

const thousands = [20_000, 22_000, 24_000, 26_000, 28_000, 30_000];
const blockSize = 25;
const blocks = thousands.flatMap((thousand) =>
  Array.from({ length: 1_000 / blockSize }, (_, at) => thousand + at * blockSize),
);

/** The ports of this process's latest block that it hasn't handed out yet. */
let unused = { first: 0, end: 0 };

/** Reserves one free loopback port. */
export async function findFreePort(): Promise<number> {
  return await reservePorts(1);
}

/** Reserves `count` consecutive free loopback ports, and returns the first. */
export async function reservePorts(count: number): Promise<number> {
  if (count >= blockSize) throw new RangeError(`at most ${blockSize - 1} ports are consecutive`);
  for (;;) {
    if (unused.first + count > unused.end) unused = await claimBlock();
    const { first } = unused;
    unused.first += count;
    const free = await Promise.all(Array.from({ length: count }, (_, at) => isFree(first + at)));
    if (free.every((each) => each)) return first;
  }
}

async function claimBlock(): Promise<{ first: number; end: number }> {
  // A random start avoids the ports that the previous test file has just closed.
  const start = randomInt(blocks.length);
  for (const port of [...blocks.slice(start), ...blocks.slice(0, start)]) {
    const claim = await tryListen(port);
    if (claim === undefined) continue;
    claim.unref();
    return { first: port + 1, end: port + blockSize };
  }
  throw new Error('all ports for tests are taken');
}

async function isFree(port: number): Promise<boolean> {
  const probe = await tryListen(port);
  if (probe === undefined) return false;
  await new Promise((resolve) => probe.close(resolve));
  return true;
}

async function tryListen(port: number): Promise<Server | undefined> {
  const server = createServer((socket) => socket.destroy());
  return await new Promise((resolve) => {
    server.once('error', () => resolve(undefined));
    server.listen({ host: '127.0.0.1', port }, () => resolve(server));
  });
}
