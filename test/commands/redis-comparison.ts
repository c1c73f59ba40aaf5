import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';
import { runScript } from './request-script.ts';

/**
 * Sends the requests to both servers over new connections. Returns all replies from each server.
 */
export type AskBoth = (lines: readonly string[]) => Promise<readonly [string, string]>;

/**
 * Defines tests that send the same requests to Fencepost and to redis-server 7.0, and expect
 * identical replies, byte for byte. Each case runs in both protocol versions, over new connections.
 *
 * @param more defines further tests that use the same servers
 */
export function compareWithRedis(
  title: string,
  cases: Readonly<Record<string, readonly string[]>>,
  more: (askBoth: AskBoth) => void = () => {},
): void {
  describe.skipIf(lacks('redis-7.0'))(`${title} compared with redis-server 7.0`, () => {
    let fencepost: ServerProcess;
    let redis: ServerProcess;

    beforeAll(async () => {
      [fencepost, redis] = await Promise.all([startServer(), startServer({ kind: 'redis' })]);
    });

    afterAll(async () => {
      await Promise.all([fencepost?.stop(), redis?.stop()]);
    });

    const askBoth: AskBoth = async (lines) =>
      await Promise.all([runScript(fencepost.port, lines), runScript(redis.port, lines)]);

    test.for(Object.entries(cases))('%s', async ([, lines]) => {
      const [own, theirs] = await askBoth(lines);
      expect(own).toBe(theirs);
    });

    test.for(Object.entries(cases))('%s, in RESP3', async ([, lines]) => {
      const answers = await askBoth(['HELLO 3', ...lines]);
      const [own, theirs] = answers.map((text) => text.slice(text.indexOf('*0\r\n') + 4));
      expect(own).toBe(theirs);
    });

    more(askBoth);
  });
}
