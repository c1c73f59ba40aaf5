import type { Command, Option } from 'commander';
import { table } from './reference-tables.ts';

/** Returns the table of the options that every command has for its connection. */
export function connectionOptionTable(options: readonly Option[]): string {
  const rows = options.map((option) => {
    const [, summary = option.description, variable = option.envVar] =
      /^(.*) \((FENCEPOST_[\w=]+).*\)$/.exec(option.description) ?? [];
    return [
      `\`${option.flags}\``,
      variable === undefined ? '' : `\`${variable}\``,
      sentence(summary),
    ];
  });
  return table(['option', 'variable', 'meaning'], rows);
}

/**
 * Returns a table that names each command and its own options. The help explains them.
 *
 * @param shared the options for the connection, which have their own table
 * @param settings the summaries of the flags of `serve`, which have their own page
 */
export function commandTable(
  program: Command,
  { shared, settings }: { shared: readonly Option[]; settings: readonly string[] },
): string {
  const isShared = ({ flags }: Option) => shared.some((each) => each.flags === flags);
  const isSetting = ({ description }: Option) =>
    settings.some((summary) => description.startsWith(summary));
  const rows = leavesOf(program).map((command) => {
    const options = command.options.filter((option) => !option.hidden);
    // `dev` doesn't connect, so its `--port` has another meaning.
    const connects = options.filter(isShared).length === shared.length;
    const own = options.filter((option) => !isSetting(option) && !(connects && isShared(option)));
    const flags = own.map(({ long, short }) => `\`${long ?? short}\``);
    if (options.some(isSetting)) flags.push('[settings](settings.md)');
    const name = pathOf(command).slice(program.name().length + 1);
    return [`\`${name}\``, command.description(), flags.join(', ')];
  });
  return table(['command', 'purpose', 'options'], rows);
}

function leavesOf(command: Command): readonly Command[] {
  return command.commands.length === 0 ? [command] : command.commands.flatMap(leavesOf);
}

function pathOf(command: Command): string {
  return command.parent === null ? command.name() : `${pathOf(command.parent)} ${command.name()}`;
}

function sentence(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/** Returns a table with a row for each rule in the text of `alerts.yaml`. */
export function alertTable(yaml: string): string {
  const rules = yaml.split(/^ +- alert: /m).slice(1);
  const rows = rules.map((rule) => {
    const required = (name: string) => {
      const value = findField(rule, name);
      if (value === undefined) throw new Error(`an alert has no ${name}: ${rule}`);
      return value.replaceAll('\n', ' ');
    };
    const [name = ''] = rule.split('\n');
    const severity = required('severity');
    const wait = findField(rule, 'for');
    const notes = [severity === 'ticket' ? '' : `**${severity}**`, wait ? `after ${wait}` : ''];
    const title = [`\`${name}\``, ...notes].filter(Boolean).join(', ');
    const anchor = `<a id="${name.toLowerCase()}"></a>`;
    return [anchor + title, required('description'), adviceOf(required('runbook'))];
  });
  return table(['alert', 'meaning', 'what to do'], rows);
}

/** Returns links to the pages that a runbook names, so that their steps aren't written twice. */
function adviceOf(runbook: string): string {
  const links = [...runbook.matchAll(/docs\/([\w/-]+)\.md(#[\w-]+)?/g)].map(
    ([, page, anchor = '']) => `[${page}.md](../${page}.md${anchor})`,
  );
  return links.length === 0 ? runbook : `See ${links.join(' and ')}.`;
}

/** Returns a value that follows its name, or that is folded (`>-`) into the more indented lines. */
function findField(rule: string, name: string): string | undefined {
  const [, , value, folded = ''] =
    new RegExp(`^( +)${name}: (.*)\\n((?:\\1 .*\\n)*)`, 'm').exec(rule) ?? [];
  return value === '>-' ? folded.replaceAll(/^ +/gm, '').trimEnd() : value;
}
