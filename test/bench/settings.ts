import { repositoryFolder } from '../harness/product.ts';
import { measureCpuCost } from './cpu-cost.ts';
import { measureIdle } from './idle.ts';
import { LoadClient } from './load-client.ts';
import type { BenchOptions } from './options.ts';
import { format } from './target-results.ts';

/** Returns the table of `--settings`: what TLS and idle partitions cost. */
export async function measureSettings(
  options: BenchOptions,
  { folder, progress }: { readonly folder: string; readonly progress: (line: string) => void },
): Promise<readonly (readonly string[])[]> {
  const client = new LoadClient();
  try {
    const builds = [repositoryFolder(), repositoryFolder()] as const;
    const tls = { ...options, seconds: options.seconds / 4, builds, usesTls: true, folder };
    const ratios = (await measureCpuCost(tls, client, progress)).map(({ ratio }) => ratio);
    const range = [Math.min(...ratios), Math.max(...ratios)].map((each) => each.toFixed(1));
    const idle = await measureIdle(options.idleSeconds, folder, client, progress);
    const percent = 100 * Math.max(...idle.nodeCpu.map((cores) => cores ?? Number.NaN));
    return [
      ['setting', 'effect'],
      ['TLS', `${range.join(' to ')} times the server's CPU time, depending on the commands`],
      [
        `${idle.partitions} idle partitions with ${format(idle.leases)} leases`,
        `${percent.toFixed(1)} % of a core on the busiest node`,
      ],
    ];
  } finally {
    client.close();
  }
}
