import { readBuiltModules } from '../harness/built-code.ts';
import { runInCheckout } from './run-in-checkout.ts';

/** Reads the tree that `main` gives to commander: one process instead of one per `--help`. */
const listCommands = `
  const itemsOf = (command, path) => [
    'cli ' + path,
    ...command.aliases().map((alias) => 'cli ' + path.replace(/[^ ]+$/, alias)),
    ...command.options.flatMap(({ short, long, envVar, description }) => [
      ...[short, long].filter(Boolean).map((flag) => 'flag ' + path + ' ' + flag),
      ...((envVar + ' ' + description).match(/FENCEPOST_\\w+/g) ?? []).map((name) => 'env ' + name),
    ]),
    ...command.commands.flatMap((child) => itemsOf(child, path + ' ' + child.name())),
  ];
  const { createProgram, main } = await import(pathToFileURL('dist/cli/main.js'));
  // A bundle has its own copy of commander. Early releases don't export this function.
  const Command = createProgram?.([], () => {}).constructor ?? (await import('commander')).Command;
  Command.prototype.parseAsync = async function () {
    report(itemsOf(this, this.name()));
  };
  await main([]);`;

/** Lists the subcommands of `fencepost`, their flags, and the environment variables. */
export async function readCommandLineSurface(checkout: string): Promise<string[]> {
  // Some variables belong to no flag, such as the token that `run` passes to its command.
  const variables = readBuiltModules(checkout)
    .filter(({ source }) => source.startsWith('src/cli/'))
    .flatMap(({ code }) => code.match(/\bFENCEPOST_\w+/g) ?? []);
  const items = await runInCheckout(checkout, listCommands);
  return [...items, ...variables.map((name) => `env ${name}`)];
}
