import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';

test('the coverage report counts workers and killed servers', { timeout: 600_000 }, async () => {
  const args = ['bin/tools/coverage.js', 'raft/election.test', 'recovery/empty-node.commit.test'];
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: repositoryFolder() });
  const missedShareOf = (file: string): number => {
    const line = new RegExp(`^src/${file} \\((\\d+) of (\\d+)\\): \\d`, 'm').exec(stdout);
    return Number(line?.[1]) / Number(line?.[2]);
  };
  expect(missedShareOf('raft/election.ts')).toBeLessThan(0.3);
  // Only the node of a cluster has a transport, and its test ends it with SIGKILL.
  expect(missedShareOf('transport/transport.ts')).toBeLessThan(0.8);
  expect(missedShareOf('cli/setup/apply.ts')).toBe(1);
});
