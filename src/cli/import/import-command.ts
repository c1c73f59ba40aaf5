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
    .description('Copy keys from Redis, such as counters. Exit code 7: keys were skipped.')
    .argument('<source>', 'redis://[user:password@]host[:port][/db], rediss:// or host:port')
    .requiredOption(
      '--match <pattern>',
      "the keys to copy, such as 'token:*'; can be repeated",
      (pattern: string, others: readonly string[] = []) => [...others, pattern],
    )
    .option('--dry-run', 'list the changes without making them')
    .option('--source-user <name>', 'user to log in to Redis as')
    .option('--source-password-file <file>', 'file with the password of Redis')
    .option('--source-cacert <file>', "use TLS, with the authority of Redis' certificate")
    .option('--source-cert <file>', 'use TLS, with this certificate to log in to Redis')
    .option('--source-key <file>', 'use TLS, with this key of the certificate')
    .addHelpText('after', help);
  withClientOptions(command).action(async (source: string, flags: ImportFlags) => {
    const { importKeys } = await import('./import.ts');
    exit(await importKeys(source, flags));
  });
}
