import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { runInCheckout } from './run-in-checkout.ts';

/** Reads the tree that `main` gives to commander: one process instead of one per `--help`. */
const listCommands = `
  import { Command } from 'commander';
  const itemsOf = (command, path) => [
    'cli ' + path,
    ...command.aliases().map((alias) => 'cli ' + path.replace(/[^ ]+$/, alias)),
    ...command.options.flatMap(({ short, long, envVar, description }) => [
      ...[short, long].filter(Boolean).map((flag) => 'flag ' + path + ' ' + flag),
      ...((envVar + ' ' + description).match(/FENCEPOST_\\w+/g) ?? []).map((name) => 'env ' + name),
    ]),
    ...command.commands.flatMap((child) => itemsOf(child, path + ' ' + child.name())),
  ];
  Command.prototype.parseAsync = async function () {
    report(itemsOf(this, this.name()));
  };
  await (await import(pathToFileURL('dist/cli/main.js'))).main([]);`;

/** Lists the subcommands of `fencepost`, their flags, and the environment variables. */
export async function readCommandLineSurface(checkout: string): Promise<string[]> {
  // Some variables belong to no flag, such as the token that `run` passes to its command.
  const folder = join(checkout, 'dist/cli');
  const variables = readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.js'))
    .flatMap((name) => readFileSync(join(folder, name), 'utf8').match(/\bFENCEPOST_\w+/g) ?? []);
  const items = await runInCheckout(checkout, listCommands);
  return [...items, ...variables.map((name) => `env ${name}`)];
}
