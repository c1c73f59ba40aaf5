import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { repositoryFolder } from '../harness/product.ts';

export const chartFolder = join(repositoryFolder(), 'deploy', 'helm');

/**
 * Runs a command of Helm that needs no cluster, with these values for the chart.
 *
 * @throws Error with Helm's message if it fails
 */
export function helm(args: readonly string[], values: object = {}): string {
  const { status, stdout, stderr } = spawnSync(
    'helm',
    [...args, chartFolder, '--kube-version', '1.28.0', '--values', '-'],
    { input: JSON.stringify({ image: { repository: 'fencepost' }, ...values }), encoding: 'utf8' },
  );
  if (status !== 0) throw new Error(stderr + stdout);
  return stdout;
}
