import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { chosenSettings } from '../../src/config/config-table.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import { refusalReasons } from '../../src/resp/reply.ts';
import { metrics } from '../../src/telemetry/metrics.ts';
import { alertTable } from './reference-pages.ts';
import {
  commandTables,
  errorTable,
  limitTables,
  metricsTable,
  settingsList,
} from './reference-tables.ts';

const root = new URL('../../', import.meta.url);
const byName = allCommands.toSorted((first, second) => (first.name < second.name ? -1 : 1));

const alerts = readFileSync(new URL('deploy/monitoring/alerts.yaml', root), 'utf8');

const remedy = 'update the page with: DOCS_WRITE=1 npx vitest run test/server/reference.test.ts';

test.for([
  ['commands', 'src/commands/table.ts', commandTables(byName)],
  ['settings', 'src/config/config-table.ts', settingsList(chosenSettings)],
  ['errors', 'src/base/errors.ts', errorTable()],
  ['limits', 'src/base/limits.ts', limitTables()],
  ['metrics', 'src/telemetry/metrics.ts', metricsTable(metrics)],
  ['alerts', 'deploy/monitoring/alerts.yaml', alertTable(alerts)],
] as const)('docs/reference/%s.md is up to date with %s', ([name, source, tables]) => {
  const page = new URL(`docs/reference/${name}.md`, root);
  const text = readFileSync(page, 'utf8');
  const marker = `<!-- generated from ${source} -->\n`;
  expect(text).toContain(marker);
  const from = text.indexOf(marker) + marker.length;
  const to = text.indexOf('<!-- end of the generated part -->', from);
  expect(to).toBeGreaterThanOrEqual(from);
  const generated = `\n${tables}\n`;
  if (process.env.DOCS_WRITE === '1') {
    writeFileSync(page, `${text.slice(0, from)}${generated}${text.slice(to)}`);
  } else {
    expect(text.slice(from, to), remedy).toBe(generated);
  }
});

test('an alert without a description is detected', () => {
  expect(() => alertTable(alerts.replace('description:', 'note:'))).toThrow('no description');
});

test('docs/reference/errors.md explains every reason for a refusal', () => {
  const page = readFileSync(new URL('docs/reference/errors.md', root), 'utf8');
  const [, section = ''] = page.split(/^## Reasons for refusals$/m);
  expect(refusalReasons.filter((reason) => !section.includes(`**\`${reason}\`**`))).toEqual([]);
});

test('docs/operate/troubleshoot.md explains every code that an error reply can start with', () => {
  const page = readFileSync(new URL('docs/operate/troubleshoot.md', root), 'utf8');
  const [, section = ''] = page.split(/^## Other error replies$/m);
  const [replies = ''] = section.split(/^## /m);
  const explained = [
    ...page.matchAll(/^## Commands return ([A-Z]+)$/gm),
    ...replies.matchAll(/\*\*`([A-Z]+)`\*\*/g),
  ].map(([, code]) => code);
  const paths = readdirSync(new URL('src', root), { recursive: true, encoding: 'utf8' });
  const codes = paths
    .filter((path) => path.endsWith('.ts'))
    .map((path) => readFileSync(new URL(`src/${path}`, root), 'utf8'))
    .flatMap((source) => [...source.matchAll(/(?:\berror\(|'error',\s*text:)\s*['"`]([A-Z]+) /g)])
    .map(([, code]) => code);
  expect(codes.length).toBeGreaterThan(50);
  expect(codes.filter((code) => !explained.includes(code))).toEqual([]);
});
