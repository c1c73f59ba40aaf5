import { once } from 'node:events';
import { FencepostClient } from '../../client/client.ts';

/*
 * A worker of `fencepost demo`, in a process of its own. It acquires the lock, sends its token, and
 * writes when it gets the next message. Like any program that is paused just before a write, it
 * doesn't notice in between that it has lost the lock.
 */

// Without a listener, SIGUSR1 makes Node.js open a debugger port.
process.on('SIGUSR1', () => {});

const [address = '', ttlMs] = process.argv.slice(2);
const client = new FencepostClient({ nodes: [address] });
const lock = await client.acquire('report', { ttlMs: Number(ttlMs), waitMs: 60_000 });
process.send?.(lock.token);
await once(process, 'message');
process.send?.(lock.token);
