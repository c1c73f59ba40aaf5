import { table } from './reference-tables.ts';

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
  return links.length === 0 ? 'Follow its `runbook`.' : links.join(', ');
}

/** Returns a value that follows its name, or that is folded (`>-`) into the more indented lines. */
function findField(rule: string, name: string): string | undefined {
  const [, , value, folded = ''] =
    new RegExp(`^( +)${name}: (.*)\\n((?:\\1 .*\\n)*)`, 'm').exec(rule) ?? [];
  return value === '>-' ? folded.replaceAll(/^ +/gm, '').trimEnd() : value;
}
