import { type Command, Option } from 'commander';
import { parseDuration } from '../duration.ts';

const restoreChecks = ['lost', 'data', 'data-with-yes'] as const;

export type RestoreCheck = (typeof restoreChecks)[number];

export interface SetupFlags {
  readonly name?: readonly string[];
  readonly prefix?: string;
  readonly renew?: boolean;
  readonly restore?: string;
  /** Only `deploy/restore.sh` passes this. */
  readonly restoreCheck?: RestoreCheck;
  readonly tokensAbove?: string;
  /** In milliseconds. */
  readonly wait?: number;
}

export interface ApplyFlags {
  readonly addresses?: boolean;
  readonly dryRun?: boolean;
  readonly overwrite?: boolean;
  /** In milliseconds. */
  readonly wait?: number;
  readonly user?: string;
  readonly requirepassFile?: string;
}

export function addSetup(cluster: Command, exit: (code: number) => void): void {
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
    .option(
      '--restore <file>',
      "print the commands that replace the cluster's data with this backup",
    )
    .option(
      '--wait <duration>',
      'with --restore, wait this long for the old leases, instead of a recovery period',
      parseDuration,
    )
    .option('--tokens-above <token>', 'with --restore, start the tokens above this number')
    .addOption(new Option('--restore-check <name>').choices(restoreChecks).hideHelp())
    .action(async (addresses: readonly string[], flags: SetupFlags) => {
      const { setUp } = await import('./setup.ts');
      process.stdout.write(await setUp(process.cwd(), addresses, flags));
    });
  cluster
    .command('apply')
    .description(
      "Apply the current folder's users and nodes, and check that the cluster matches it.",
    )
    .option('--addresses', 'only tell a working cluster the new addresses of its nodes')
    .option('--dry-run', 'show the changes and the other differences, but change nothing')
    .option('--overwrite', "also undo changes of users and nodes that this folder hasn't made")
    .option(
      '--wait <duration>',
      'how long the cluster may take to match (default: 30s)',
      parseDuration,
    )
    .option('--user <name>', 'the user for --requirepass-file (default: admin)')
    .option('--requirepass-file <file>', "a password to try in addition to the folder's")
    .action(async (flags: ApplyFlags) => {
      const { applyFolder } = await import('./apply.ts');
      exit(await applyFolder(process.cwd(), flags));
    });
}
