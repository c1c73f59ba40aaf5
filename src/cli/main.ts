import { Command, InvalidArgumentError } from 'commander';
import { FencepostError } from '../base/errors.ts';
import { type ChosenSetting, chosenSettings, variableOf } from '../server/config-table.ts';
import { fencepostVersion } from '../server/version.ts';
import type { CheckFlags } from './check.ts';
import {
  type ClientFlags,
  clientOptions,
  serverOptions,
  type Texts,
  withClientOptions,
  withServerOptions,
} from './connection-options.ts';
import {
  exitCodes,
  exitCodesHelp,
  reportFailure,
  reportOutputFailure,
  writeUsageError,
} from './exit-codes.ts';
import { addLockCommands } from './lock-commands.ts';
import { Output } from './output.ts';

/**
 * Runs the `fencepost` command. The modules of a subcommand are only loaded when it runs.
 *
 * @param args the arguments after the command's name
 * @returns the exit code. If it isn't 0, a line on standard error or in the log explains why
 */
export async function main(args: readonly string[]): Promise<number> {
  // Ignore errors, so that the server keeps running even if it can no longer write its log.
  process.stderr.on('error', () => {});
  let exitCode: number = exitCodes.done;
  process.stdout.on('error', (failure) => {
    process.exit(reportOutputFailure(failure, args) || exitCode);
  });
  const program = createProgram((code) => {
    exitCode = code;
  });
  try {
    refuseServeFlag(args);
    await program.parseAsync(args, { from: 'user' });
  } catch (failure) {
    exitCode = reportFailure(failure);
  }
  await flushOutput();
  return exitCode;
}

/**
 * Waits until the output is written, because `process.exit` would discard what the reader of a pipe
 * hasn't taken yet.
 */
async function flushOutput(): Promise<void> {
  // The error of a failed write is only emitted after the current turn.
  await new Promise(setImmediate);
  for (const stream of [process.stdout, process.stderr]) {
    if (stream.writableLength === 0) continue;
    await new Promise((resolve) => stream.write('', () => setImmediate(resolve)));
  }
}

/** @throws FencepostError if a flag of `serve` is used without the subcommand */
function refuseServeFlag([first = '']: readonly string[]): void {
  const flag = /^--([^=]+)/.exec(first)?.[1];
  if (!chosenSettings.some((setting) => setting.flag === flag)) return;
  const meant = `did you mean 'fencepost serve --${flag}'?`;
  throw new FencepostError('BAD_OPTION', `unknown option '--${flag}': ${meant}`);
}

function createProgram(exit: (code: number) => void): Command {
  const program = new Command('fencepost')
    .description('A lock server that speaks the Redis protocol.')
    .version(fencepostVersion)
    .exitOverride()
    .enablePositionalOptions()
    .addHelpText('after', exitCodesHelp)
    .configureOutput({ outputError: writeUsageError });
  addLockCommands(program, exit);
  addServe(program);
  addDev(program, exit);
  addRepair(program, exit);
  addBackup(program);
  addCall(program, exit);
  addCluster(program, exit);
  addCheck(program, exit);
  program
    .command('demo')
    .description('Show in a few seconds why a lock needs a token.')
    .action(async () => {
      const { demo } = await import('./demo.ts');
      exit(await demo());
    });
  return program;
}

function addServe(program: Command): void {
  const command = program.command('serve').description('Start a server.');
  for (const setting of chosenSettings) {
    command.option(`--${setting.flag} <${setting.placeholder}>`, helpOf(setting));
  }
  command.action(async (values: Texts) => {
    const { serve } = await import('./serve.ts');
    const exitCode = await serve({
      flags: flagsOf(command, values),
      environment: process.env,
      writeLine: (line) => process.stderr.write(line),
    });
    // Exit even if nothing reads the log, so that the server can be restarted.
    process.exit(exitCode);
  });
}

/** Returns the values of a command's options by flag, without dashes. */
function flagsOf({ options }: Command, values: Texts): Texts {
  return Object.fromEntries(
    options.map((option) => [option.long?.slice(2), values[option.attributeName()]]),
  );
}

function helpOf(setting: ChosenSetting): string {
  const usual = setting.initial === '' ? '' : `, default ${setting.initial}`;
  return `${setting.summary} (${variableOf(setting)}${usual})`;
}

function addDev(program: Command, exit: (code: number) => void): void {
  program
    .command('dev')
    .description('Run a temporary server or cluster on this machine until Ctrl-C.')
    .option('--nodes <count>', 'the number of nodes', parseWholeNumber, 1)
    .option('--port <number>', 'the port of the first node; 0: free ports', parseWholeNumber, 7379)
    .action(async (options: { nodes: number; port: number }) => {
      const { dev } = await import('./dev.ts');
      exit(await dev(options));
    });
}

function parseWholeNumber(text: string): number {
  if (!/^[0-9]+$/.test(text)) throw new InvalidArgumentError('Expected a whole number.');
  return Number(text);
}

function addRepair(program: Command, exit: (code: number) => void): void {
  program
    .command('repair')
    .description('Show the damage in a data folder, and truncate its log after confirmation.')
    .requiredOption('--data <folder>', 'the data folder of a stopped server')
    .option('--yes', 'truncate without confirmation')
    .option(
      '--restored',
      'the folder is a restored backup: skip fencing tokens so that none is granted twice',
    )
    .action(async ({ data, ...flags }: { data: string; yes?: boolean; restored?: boolean }) => {
      const { repair } = await import('./repair.ts');
      const { stdin: input, stdout: output } = process;
      exit(await repair({ folder: data, input, output, ...flags }));
    });
}

function addBackup(program: Command): void {
  const backup = program
    .command('backup <file>')
    .description('Copy all data of a running server or cluster to a file; `-` for standard output.')
    .option('--check', 'verify the file and show what it contains');
  withClientOptions(backup).action(async (file: string, flags: ClientFlags & { check?: true }) => {
    const commands = await import('./backup.ts');
    const output = new Output(process.stdout, flags.json === true);
    if (flags.check) await commands.checkBackup(file, output);
    else await commands.backup(file, clientOptions(flags), output);
  });
  const restore = program
    .command('restore <file>')
    .description('Create a data folder from a backup, or from the data folder of a stopped node.');
  for (const setting of chosenSettings) {
    if (!restoreSettings.includes(setting.name)) continue;
    restore.option(`--${setting.flag} <${setting.placeholder}>`, helpOf(setting));
  }
  restore.action(async (file: string, values: Texts) => {
    const { restoreBackup } = await import('./backup.ts');
    await restoreBackup(file, flagsOf(restore, values), new Output(process.stdout, false));
  });
}

const restoreSettings: readonly string[] = [
  'dir',
  'partitions',
  'node-id',
  'peers',
  'tokens-above',
];

function addCall(program: Command, exit: (code: number) => void): void {
  const command = program
    .command('call')
    .description('Send one command to a server and print the reply, like redis-cli.')
    .argument('<command...>', 'the command and its arguments')
    .passThroughOptions();
  withServerOptions(command, '5000').action(async (words: readonly string[], options: Texts) => {
    const { call } = await import('./call.ts');
    exit(await call(words, serverOptions(options)));
  });
}

/** Ignores Fencepost's variables, because its password must not be sent to another server. */
function addCheck(program: Command, exit: (code: number) => void): void {
  program
    .command('check')
    .description('List the commands that a Redis server runs and Fencepost lacks.')
    .argument('<url>', 'redis://[user:password@]host[:port], or rediss:// for TLS')
    .option('--user <name>', 'user to log in as')
    .option('--requirepass-file <file>', 'file whose first line is the password (REDISCLI_AUTH)')
    .option('--tls', 'connect with TLS')
    .option('--cacert <file>', 'use TLS, with the authority that issued the certificates')
    .option('--cert <file>', 'use TLS, with this certificate to log in')
    .option('--key <file>', 'use TLS, with this key of the certificate')
    .option('--timeout <ms>', 'how long to wait for the reply', '5000')
    .option('--json', 'print JSON')
    .action(async (url: string, flags: CheckFlags) => {
      const { check } = await import('./check.ts');
      exit(await check(url, flags, new Output(process.stdout, flags.json === true)));
    });
}

/** The subcommands of `fencepost cluster`, with their arguments, summary and timeout in ms. */
const clusterActions = [
  ['status', [], 'Show nodes and partitions. Exit code 2: no leader, 3: degraded.', '5000'],
  ['init', [], 'Create a cluster from the nodes in --peers, unless it exists.', '60000'],
  ['add', ['<node-id>', '<host:port>'], 'Add a node as a learner.', '90000'],
  ['promote', ['<node-id>'], 'Make a learner a voter in all partitions.', '90000'],
  ['remove', ['<node-id>'], 'Remove a node from all partitions.', '90000'],
  [
    'transfer',
    ['<partition>', '<node-id>'],
    'Make a node the leader of one partition or `all`.',
    '90000',
  ],
] as const;

function addCluster(program: Command, exit: (code: number) => void): void {
  const cluster = program.command('cluster').description('Show or change a cluster.');
  for (const [name, words, summary, timeoutMs] of clusterActions) {
    const command = cluster.command(name).description(summary);
    for (const word of words) command.argument(word);
    if (name === 'init') {
      const summary = 'after losing all data: start tokens above this one';
      command.option('--tokens-above <token>', summary);
    }
    withServerOptions(command, timeoutMs).action(async () => {
      const { changeCluster, initCluster, showCluster } = await import('./cluster.ts');
      const { tokensAbove, ...connection } = command.opts<Texts>();
      const options = serverOptions(connection);
      if (name === 'status') exit(await showCluster(options));
      else if (name === 'init') exit(await initCluster(tokensAbove, options));
      else exit(await changeCluster([name, ...command.args], options));
    });
  }
}
