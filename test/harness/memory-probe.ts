import { collectGarbage } from './garbage.ts';

/*
 * Loaded into the measured server before its own code (`node --import`). For each message, it
 * replies with the memory in use. It is never loaded in production.
 */

process.on('message', (message) => {
  if (message === 'collect') collectGarbage();
  const { rss, heapUsed, external } = process.memoryUsage();
  process.send?.({ rss, rssMax: process.resourceUsage().maxRSS * 1024, heapUsed, external });
});
process.channel?.unref();
