import type { Command } from 'commander';
import { type ClientFlags, withClientOptions } from '../connection-options.ts';

export interface ImportFlags extends ClientFlags {
  readonly match: readonly string[];
  readonly dryRun?: boolean;
  readonly sourceUser?: string;
  readonly sourcePasswordFile?: string;
  readonly sourceCacert?: string;
  readonly sourceCert?: string;
  readonly sourceKey?: string;
}

const help = `
The options without "source" connect to Fencepost. Without --db, the keys keep their database.
The password of Redis can also be in the variable REDISCLI_AUTH.

An integer without an expiry counts as a counter, also in a hash, and is raised if it is larger in
Redis. No other value in Fencepost is ever replaced. A key that was deleted or lowered in Fencepost
after an earlier import stays so.`;

export function addImport(program: Command, exit: (code: number) => void): void {
  const command = program
    .command('import')
    .description('Copy keys from Redis, such as counters.')
    .argument('<source>', 'redis://[user:password@]host[:port][/db], rediss:// or host:port')
    .requiredOption(
      '--match <pattern>',
      'copy the keys that match this pattern; repeat the option for more patterns',
      (pattern: string, others: readonly string[] = []) => [...others, pattern],
    )
    .option('--dry-run', 'list the changes without making them')
    .option('--source-user <name>', 'the user to log in to Redis as')
    .option('--source-password-file <file>', 'a file that contains the password for Redis')
    .option('--source-cacert <file>', 'connect to Redis with TLS, and trust this authority')
    .option('--source-cert <file>', 'connect to Redis with TLS, and present this certificate')
    .option('--source-key <file>', 'use this private key for the certificate in --source-cert')
    .addHelpText('after', help);
  withClientOptions(command).action(async (source: string, flags: ImportFlags) => {
    const { importKeys } = await import('./import.ts');
    exit(await importKeys(source, flags));
  });
}
