import type { Command } from 'commander';

export interface SetupFlags {
  readonly name?: readonly string[];
  readonly prefix?: string;
  readonly renew?: boolean;
}

export function addSetup(cluster: Command): void {
  cluster
    .command('setup')
    .description("Write or update a cluster's files and installers in the current folder.")
    .argument('[address...]', 'the IP address or host name of every node, or ID=ADDRESS')
    .option(
      '--name <host>',
      'add a host name or address to the certificate; can be repeated',
      (name, earlier: readonly string[] = []) => [...earlier, name],
    )
    .option('--prefix <text>', 'restrict the new user `app` to locks with this prefix')
    .option('--renew', 'sign a new certificate, which is valid for a year')
    .action(async (addresses: readonly string[], flags: SetupFlags) => {
      const { setUp } = await import('./setup.ts');
      process.stdout.write(await setUp(process.cwd(), addresses, flags));
    });
}
