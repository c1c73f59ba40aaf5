/*
 * The worker for Node.js libraries; workers.ts describes its interface. It first gets the
 * name of a package, which `:remedy` may follow. That adds the remedy of
 * docs/reference/libraries.md for the faults that the library misses by default.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';

const [variant, mode, addressList, name, chosenTimeout] = process.argv.slice(2);
const [packageName, remedy] = variant.split(':');
const library = await import(packageName);
const addresses = addressList.split(',').map((address) => {
  const [host, port] = address.split(':');
  return { host, port: Number(port) };
});
const login = { username: 'worker', password: 'secret' };
const ttlMs = 60_000;
const timeoutMs = Number(chosenTimeout ?? 5000);
const ignore = () => {};

/* Each of these returns a client with the functions `acquire`, `release` and `close`. */

async function openIoredis() {
  const { Cluster, Redis } = library;
  const timeouts = chosenTimeout
    ? { commandTimeout: timeoutMs, sentinelCommandTimeout: timeoutMs }
    : { sentinelCommandTimeout: 1000, disconnectTimeout: 1000 };
  const redisOptions = { ...login, ...(remedy && { socketTimeout: timeoutMs }) };
  const target =
    mode === 'balancer' ? addresses[0] : { sentinels: addresses, name, failoverDetector: true };
  const client =
    mode === 'cluster'
      ? new Cluster(addresses, { redisOptions })
      : new Redis({ ...target, ...timeouts, ...login });
  client.on('error', ignore);
  return {
    acquire: (key) => client.set(key, 'me', 'PX', ttlMs, 'NX'),
    release: (key) => client.del(key),
    close: async () => client.disconnect(),
  };
}

async function openNodeRedis() {
  const { createClient, createCluster, createSentinel } = library;
  const rootNodes = addresses.map((address) => ({ socket: { ...address } }));
  const sentinels = { name, sentinelRootNodes: addresses, sentinelClientOptions: login };
  const client = {
    balancer: () => createClient({ ...rootNodes[0], ...login }),
    cluster: () => createCluster({ rootNodes, defaults: login }),
    sentinel: () => createSentinel({ ...sentinels, nodeClientOptions: login }),
  }[mode]();
  await client.on('error', ignore).connect();
  return {
    acquire: (key) => client.set(key, 'me', { NX: true, PX: ttlMs }),
    release: (key) => client.del(key),
    close: async () => client.disconnect(),
  };
}

async function openGlide() {
  const { GlideClusterClient, TimeUnit } = library;
  // On a busy machine, healthy nodes miss the default of 250 ms.
  const options = { addresses, credentials: login, requestTimeout: remedy ? timeoutMs : 2000 };
  const client = await GlideClusterClient.createClient(options);
  const expiry = { type: TimeUnit.Milliseconds, count: ttlMs };
  return {
    acquire: (key) => client.set(key, 'me', { conditionalSet: 'onlyIfDoesNotExist', expiry }),
    release: (key) => client.del([key]),
    close: async () => client.close(),
  };
}

async function acquireAndRelease(client, key) {
  if ((await client.acquire(key)) !== 'OK') return false;
  await client.release(key);
  return true;
}

function withTimeout(promise) {
  const timeout = setTimeout(timeoutMs).then(() => Promise.reject(new Error('no reply')));
  return Promise.race([promise, timeout]);
}

const openers = { ioredis6: openIoredis, '@valkey/valkey-glide': openGlide };
const open = openers[packageName] ?? openNodeRedis;
// Only ioredis has a setting for it. The other libraries need a new client.
const replacesClient = remedy !== undefined && open !== openIoredis;
const limit =
  replacesClient || (chosenTimeout && open === openNodeRedis) ? withTimeout : (promise) => promise;
let opened;
process.stdin.on('end', () => process.exit()).resume();

for (;;) {
  const startMs = Date.now();
  const key = `${process.pid}-${randomUUID()}`;
  let client;
  try {
    opened ??= open();
    client = await limit(opened);
    const isGranted = await limit(acquireAndRelease(client, key));
    console.log(isGranted ? `ok ${startMs} ${key}` : 'failed to get the lock');
  } catch (failure) {
    console.log(`failed ${failure}`);
    if (replacesClient || client === undefined) {
      opened.then((old) => old.close()).catch(ignore);
      opened = undefined;
    }
  }
  await setTimeout(100);
}
