/* A NestJS application. ../page-suite.ts has the protocol. */
import { createInterface } from 'node:readline';
import { createKeyv } from '@keyv/redis';
import { BullModule, getQueueToken } from '@nestjs/bullmq';
import { CACHE_MANAGER, CacheModule } from '@nestjs/cache-manager';
import { NestFactory } from '@nestjs/core';
import Redlock, { ResourceLockedError } from 'redlock';
import { LocksModule } from './dist/1.js';

const url = process.env.REDIS_URL;
const imports = [
  CacheModule.register({ stores: [createKeyv(url)] }),
  BullModule.forRoot({ connection: { url } }),
  BullModule.registerQueue({ name: 'mail' }),
  LocksModule,
];
const app = await NestFactory.createApplicationContext(
  { module: class Shop {}, imports },
  { logger: ['error'] },
);
const [cache, redlock] = [app.get(CACHE_MANAGER), app.get(Redlock)];
let held;

/** Returns false if the lock is held, and throws any other failure. */
async function refusal(failure) {
  const [reason] = (await failure.attempts[0]).votesAgainst.values();
  if (reason instanceof ResourceLockedError) return false;
  throw reason;
}

const calls = {
  ready: () => true,
  store: async () => {
    await cache.set('greeting', 'hello');
    return app.get(getQueueToken('mail')).add('welcome', {});
  },
  clear: () => cache.clear(),
  lock: async () => {
    held = await redlock.acquire(['report'], 300_000, { retryCount: 0 }).catch(refusal);
    return held;
  },
  unlock: () => held.release(),
};

for await (const line of createInterface({ input: process.stdin })) {
  process.stdout.write(`${Boolean(await calls[JSON.parse(line)[0]]())}\n`);
}
await app.close();
