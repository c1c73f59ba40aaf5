import type { Command, Option } from 'commander';
import { table } from './reference-tables.ts';

/** The page explains these flags once, so a command only has them in its usage line. */
const commonFlags = ['--json', '--quoted-input'];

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
 * Returns a section for each command, with a table of its options.
 *
 * @param shared the options for the connection, which have their own table
 * @param settings the flags of `serve`, which have their own page
 */
export function commandSections(
  program: Command,
  { shared, settings }: { shared: readonly Option[]; settings: readonly string[] },
): string {
  const isShared = ({ flags }: Option) => shared.some((each) => each.flags === flags);
  const isSetting = ({ description }: Option) =>
    settings.some((summary) => description.startsWith(summary));
  return leavesOf(program)
    .map((command) => {
      const path = pathOf(command);
      const options = command.options.filter((option) => !option.hidden);
      // `dev` doesn't connect, so its `--port` has another meaning.
      const connects = options.filter(isShared).length === shared.length;
      const own = options.filter((option) => !isSetting(option) && !(connects && isShared(option)));
      const rows = own
        .filter(({ flags }) => !commonFlags.includes(flags))
        .map((option) => [`\`${option.flags}\``, meaningOf(option)]);
      const common = commonFlags.filter((each) => own.some(({ flags }) => flags === each));
      const usage = [path, ...common.map((each) => `[${each}]`), command.usage()].join(' ');
      const parts = [
        `### \`${path}\`\n`,
        `${command.description()}\n`,
        `\`\`\`text\n${usage}\n\`\`\`\n`,
        rows.length === 0 ? '' : table(['option', 'meaning'], rows),
        settingsNote(options.filter(isSetting), settings.length),
      ];
      return parts.filter(Boolean).join('\n');
    })
    .join('\n');
}

function leavesOf(command: Command): readonly Command[] {
  return command.commands.length === 0 ? [command] : command.commands.flatMap(leavesOf);
}

function pathOf(command: Command): string {
  return command.parent === null ? command.name() : `${pathOf(command.parent)} ${command.name()}`;
}

function meaningOf(option: Option): string {
  const { description, argChoices, mandatory, defaultValue, defaultValueDescription } = option;
  const usual = defaultValue === undefined ? undefined : (defaultValueDescription ?? defaultValue);
  const notes = [
    mandatory ? ' (required)' : '',
    argChoices === undefined ? '' : ` (one of \`${argChoices.join('`, `')}\`)`,
    usual === undefined ? '' : ` (default: ${usual})`,
  ];
  return sentence(description + notes.join(''));
}

function settingsNote(options: readonly Option[], settingCount: number): string {
  if (options.length === 0) return '';
  if (options.length === settingCount) return '[Settings](settings.md) lists the options.\n';
  const flags = options.map(({ long }) => `\`${long}\``).join(', ');
  return `The command accepts these [settings](settings.md) of the server: ${flags}.\n`;
}

function sentence(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/** Returns a section for each rule in the text of `alerts.yaml`. */
export function alertSections(yaml: string): string {
  const rules = yaml.split(/^ +- alert: /m).slice(1);
  return rules
    .map((rule) => {
      const required = (name: string) => {
        const value = findField(rule, name);
        if (value === undefined) throw new Error(`an alert has no ${name}: ${rule}`);
        return value;
      };
      const [name] = rule.split('\n');
      const isTicket = required('severity') === 'ticket';
      const wait = findField(rule, 'for');
      const time = wait === undefined ? 'immediately' : `after ${inWords(wait)}`;
      const verb = isTicket ? 'fires' : `has severity \`${required('severity')}\` and fires`;
      const advice = required('runbook').replaceAll(
        /docs\/([\w/-]+\.md)(#[\w-]+)?/g,
        '[$1](../$1$2)',
      );
      return [
        `## ${name}\n`,
        `${required('description')}\n`,
        `**What to do:** ${advice}\n`,
        ...(isTicket && wait === undefined ? [] : [`This alert ${verb} ${time}.\n`]),
      ].join('\n');
    })
    .join('\n');
}

/** Returns a value that follows its name, or that is folded (`>-`) into the more indented lines. */
function findField(rule: string, name: string): string | undefined {
  const [, , value, folded = ''] =
    new RegExp(`^( +)${name}: (.*)\\n((?:\\1 .*\\n)*)`, 'm').exec(rule) ?? [];
  return value === '>-' ? folded.replaceAll(/^ +/gm, '').trimEnd() : value;
}

/** Turns `30s` into `30 seconds`, and `1m` into `a minute`. */
function inWords(duration: string): string {
  if (duration === '1m') return 'a minute';
  return duration.replace(/^(\d+)s$/, '$1 seconds').replace(/^(\d+)m$/, '$1 minutes');
}
