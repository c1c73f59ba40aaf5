import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { allCommands } from '../../src/commands/table.ts';
import { chosenSettings } from '../../src/config/config-table.ts';
import { metrics } from '../../src/telemetry/metrics.ts';
import {
  commandTables,
  errorTable,
  limitTables,
  metricsTable,
  settingsTable,
} from './reference-tables.ts';

const root = new URL('../../', import.meta.url);
const byName = allCommands.toSorted((first, second) => (first.name < second.name ? -1 : 1));

/** `DOCS_WRITE=1 npx vitest run test/server/reference.test.ts` updates the pages. */
test.for([
  ['commands', commandTables(byName)],
  ['settings', settingsTable(chosenSettings)],
  ['errors', errorTable()],
  ['limits', limitTables()],
  ['metrics', metricsTable(metrics)],
])('docs/reference/%s.md contains the generated tables', ([name = '', tables = '']) => {
  const page = new URL(`docs/reference/${name}.md`, root);
  const text = readFileSync(page, 'utf8');
  const from = text.indexOf('\n', text.indexOf('<!-- generated from ')) + 1;
  const to = text.indexOf('<!-- end of the generated part -->');
  expect(from).toBeGreaterThan(0);
  expect(to).toBeGreaterThanOrEqual(from);
  const generated = `\n${tables}\n`;
  if (process.env.DOCS_WRITE === '1') {
    writeFileSync(page, `${text.slice(0, from)}${generated}${text.slice(to)}`);
  } else {
    expect(text.slice(from, to)).toBe(generated);
  }
});

test('docs/reference/errors.md explains every code that an error reply can start with', () => {
  const page = readFileSync(new URL('docs/reference/errors.md', root), 'utf8');
  const [, section = ''] = page.split(/^## Error replies$/m);
  const [replies = ''] = section.split(/^## /m);
  const explained = [...replies.matchAll(/^\| `([A-Z]+)`/gm)].map(([, code]) => code);
  const paths = readdirSync(new URL('src', root), { recursive: true, encoding: 'utf8' });
  const codes = paths
    .filter((path) => path.endsWith('.ts'))
    .map((path) => readFileSync(new URL(`src/${path}`, root), 'utf8'))
    .flatMap((source) => [...source.matchAll(/(?:\berror\(|'error',\s*text:)\s*['"`]([A-Z]+) /g)])
    .map(([, code]) => code);
  expect(codes.length).toBeGreaterThan(50);
  expect(codes.filter((code) => !explained.includes(code))).toEqual([]);
});
