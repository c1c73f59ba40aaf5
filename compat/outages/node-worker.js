/*
 * The worker for Node.js libraries; worker.ts describes its interface. The library is a kind of
 * lock, a colon and the package that connects. As in most programs, a rejection that a library
 * doesn't handle ends the process.
 */
import { randomUUID } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';

const [library, mode, portList, username, password] = process.argv.slice(2);
const [kind, packageName] = library.split(':');
const addresses = portList.split(',').map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const login = username === undefined ? {} : { username, password };
const db = 3;
const ttlMs = 600_000;
const channel = `released-${process.pid}`;
const ignore = () => {};

/* Each of these returns a function that takes a lock, and returns the function that releases it. */
const kinds = {
  recipe: async () => recipe(await connect()),
  subscriber: () => subscribingRecipe(),
  deaf: () => subscribingRecipe({ autoResubscribe: false }),
  FencepostClient: async () => {
    const { FencepostClient } = await import('../../dist/library/index.js');
    const nodes = addresses.map(({ host, port }) => `${host}:${port}`);
    const locks = new FencepostClient({ nodes, db, ...login });
    return releasing((name) => locks.acquire(name, { ttlMs, waitMs: ttlMs }));
  },
  ioredfour: async () => {
    const { default: Locks } = await import('ioredfour');
    const locks = new Locks({ redis: await connect() });
    return async (name, waits) => {
      const lock = await (waits
        ? locks.waitAcquireLock(name, ttlMs)
        : locks.acquireLock(name, ttlMs));
      if (!lock.success) throw new Error('the lock is held');
      return () => locks.releaseLock(lock);
    };
  },
  redlock3: redlock,
  redlock4: redlock,
  redlock5: redlock,
  '@sesamecare-oss/redlock': redlock,
  '@redis-kit/lock': redlock,
  'redis-semaphore': async () => {
    const { Mutex } = await import(kind);
    const client = await connect();
    return releasing(async (name) => {
      const mutex = new Mutex(client, name, { lockTimeout: ttlMs, onLockLost: ignore });
      await mutex.acquire();
      return mutex;
    });
  },
  '@microfleet/ioredis-lock': async () => {
    const { createLock } = await import(kind);
    const client = await connect();
    return releasing((name) => createLock(client, { timeout: ttlMs }).acquire(name));
  },
  'redlock-universal': async () => {
    const { createLock, NodeRedisAdapter } = await import(kind);
    const adapter = new NodeRedisAdapter(await connect());
    return async (key) => {
      const lock = createLock({ adapter, key, ttl: ttlMs });
      const handle = await lock.acquire();
      return () => lock.release(handle);
    };
  },
  'node-redis-warlock': async () => {
    const warlock = (await import(kind)).default(await connect());
    return async (name) => promisify(await promisify(warlock.lock)(name, ttlMs));
  },
};

function releasing(acquire) {
  return async (name) => {
    const lock = await acquire(name);
    return () => (lock.unlock ? lock.unlock() : lock.release());
  };
}

async function redlock() {
  const exported = await import(kind);
  const servers = mode === 'Redlock port' ? addresses : addresses.slice(0, 1);
  const clients = await Promise.all(servers.map((address) => connect({ address })));
  // The scripts of @sesamecare-oss/redlock select a database of their own.
  const locks = new (exported.Redlock ?? exported.default)(clients, { db });
  locks.on?.('error', ignore);
  return releasing((name) => locks.acquire(kind === 'redlock3' ? name : [name], ttlMs));
}

/** @param releases emits the name of each released lock. A waiter has no timer. */
function recipe(client, releases = new EventEmitter()) {
  const script = `if redis.call('GET', KEYS[1]) ~= ARGV[1] then return end
    redis.call('DEL', KEYS[1])
    redis.call('PUBLISH', ARGV[2], KEYS[1])`;
  return async (name, waits) => {
    const owner = randomUUID();
    for (;;) {
      const released = waits && once(releases, name);
      if (await send(client, 'SET', name, owner, 'NX', 'PX', String(ttlMs))) break;
      if (!waits) throw new Error('the lock is held');
      await released;
    }
    return () => send(client, 'EVAL', script, '1', name, owner, channel);
  };
}

/** Subscribes once, and leaves it to the library to subscribe again. */
async function subscribingRecipe(options) {
  const releases = new EventEmitter();
  const subscriber = await connect(options);
  if (/^(ioredis|redis3)/.test(packageName)) {
    await subscriber.on('message', (_channel, name) => releases.emit(name)).subscribe(channel);
  } else {
    await subscriber.subscribe(channel, (name) => releases.emit(name));
  }
  return recipe(await connect(), releases);
}

function send(client, command, ...args) {
  if (packageName.startsWith('ioredis')) return client.call(command, ...args);
  if (packageName === 'redis3') return promisify(client.send_command).call(client, command, args);
  const words = [command, ...args];
  return mode === 'Sentinel' ? client.sendCommand(false, words) : client.sendCommand(words);
}

async function connect({ address = addresses[0], ...options } = {}) {
  const { Redis, createClient, createSentinel } = await import(packageName);
  if (packageName.startsWith('ioredis')) {
    return new Redis({ ...ioredisOptions(address), ...login, db, ...options }).on('error', ignore);
  }
  if (packageName === 'redis3') {
    return createClient({ ...address, user: username, password, db }).on('error', ignore);
  }
  const nodeClientOptions = { ...login, database: db };
  const sentinels = {
    name: 'mymaster',
    sentinelRootNodes: addresses,
    sentinelClientOptions: login,
  };
  const client =
    mode === 'Sentinel'
      ? createSentinel({ ...sentinels, nodeClientOptions })
      : createClient({ socket: address, ...nodeClientOptions });
  await client.on('error', ignore).connect();
  return client;
}

/** Returns the options of docs/use/connect.md, without TLS. */
function ioredisOptions(address) {
  if (mode === 'defaults') return address;
  if (mode !== 'Sentinel') return { ...address, commandTimeout: 5000 };
  return {
    sentinels: addresses,
    name: 'mymaster',
    sentinelUsername: username,
    sentinelPassword: password,
    commandTimeout: 5000,
    sentinelCommandTimeout: 5000,
    failoverDetector: true,
  };
}

const acquire = await kinds[kind]();
let release;

async function run([call, name]) {
  if (call === 'acquire') release = await acquire(name, false);
  else if (call === 'release') await release();
  else await (await acquire(name, true))();
}

for await (const request of createInterface({ input: process.stdin })) {
  run(request.split(' ')).then(
    () => console.log(`ok ${request}`),
    (failure) => console.log(`failed ${request} ${failure}`),
  );
}
process.exit();
