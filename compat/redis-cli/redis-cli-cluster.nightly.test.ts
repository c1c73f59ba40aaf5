import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { targetKind } from '../harness/target.ts';
import { runRedisCli } from './run-redis-cli.ts';

/* Tests the cluster mode (`-c`) and the cluster check of redis-cli with three nodes. */

const missing = targetKind !== 'fencepost' || lacks('redis-cli');

describe.skipIf(missing)('redis-cli on a cluster', () => {
  let group: NodeGroup;

  beforeAll(async () => {
    group = await NodeGroup.start();
  });

  afterAll(async () => {
    await group?.stop();
  });

  test('every node returns all keys, with and without -c', async () => {
    const keys = Array.from({ length: 12 }, (_, at) => `key:${at}`);
    for (const key of keys) {
      const set = await runRedisCli(group.server(1), ['-c', 'SET', key, key]);
      expect(set.output).toBe('OK\n');
    }
    for (const [at, key] of keys.entries()) {
      const mode = at % 2 === 0 ? ['-c'] : [];
      expect((await runRedisCli(group.server((at % 3) + 1), [...mode, 'GET', key])).output).toBe(
        `${key}\n`,
      );
    }
    for (const id of group.running) {
      expect((await runRedisCli(group.server(id), ['DBSIZE'])).output).toBe(`${keys.length}\n`);
    }
  });

  test('--cluster check: all slots are covered, and all nodes agree', async () => {
    // Nodes can disagree while leaders still move to spread evenly.
    const check = async (): Promise<string> => {
      const node = group.server(2);
      const args = ['--cluster', 'check', `${node.host}:${node.port}`];
      const { code, output } = await runRedisCli(node, args);
      return `${code} ${output}`;
    };
    await expect
      .poll(check, { timeout: 30_000, interval: 200 })
      .toMatch(/^0 .*All nodes agree about slots configuration.*All 16384 slots covered/s);
  });
});
