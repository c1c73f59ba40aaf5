/* An ioredis worker for discovery-foreign.ts, which describes its interface. */
import { randomUUID } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';
import { Cluster, Redis } from 'ioredis6';

const [mode, addressList, name] = process.argv.slice(2);
const addresses = addressList.split(',').map((address) => {
  const [host, port] = address.split(':');
  return { host, port: Number(port) };
});
const login = { username: 'worker', password: 'secret' };
const timeouts = { sentinelCommandTimeout: 1000, disconnectTimeout: 1000 };
const client =
  mode === 'cluster'
    ? new Cluster(addresses, { redisOptions: login })
    : new Redis({ sentinels: addresses, name, failoverDetector: true, ...timeouts, ...login });
client.on('error', () => {});
process.stdin.on('end', () => process.exit()).resume();

for (;;) {
  const [startMs, key] = [Date.now(), `node-${randomUUID()}`];
  try {
    const reply = await client.set(key, 'me', 'PX', 60_000, 'NX');
    await client.del(key);
    console.log(reply === 'OK' ? `ok ${startMs}` : 'failed to get the lock');
  } catch (failure) {
    console.log(`failed ${failure}`);
  }
  await setTimeout(100);
}
