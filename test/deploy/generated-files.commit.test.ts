import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { lacks } from '../harness/requirements.ts';
import { chartFolder, helm } from './helm.ts';
import { valuesSchema } from './values-schema.ts';

const read = (path: string) => readFileSync(join(chartFolder, path), 'utf8');

function expectContent(path: string, content: string) {
  if (process.env.DOCS_WRITE) writeFileSync(join(chartFolder, path), content);
  expect(read(path), 'run "DOCS_WRITE=1 npx vitest run test/deploy"').toBe(content);
}

test("the chart's schema has the server's settings", () => {
  const json = JSON.stringify(valuesSchema(), undefined, 2);
  const compact = json.replace(/\[\n[^{}]*?\n *\]|\{\n[^{}]*?\n *\}/g, (leaf) =>
    leaf.replace(/\n */g, ' '),
  );
  expectContent('values.schema.json', `${compact}\n`);
});

// A chart can't read a file outside its folder, and npm leaves links out of the archive.
test("the chart has our alerts, each restricted to one cluster's job", () => {
  const alerts = parse(read('../monitoring/alerts.yaml'));
  for (const rule of alerts.groups[0].rules) {
    rule.expr = rule.expr.replace(/\bfencepost_\w+/g, '$&{job="fencepost"}').replaceAll('}{', ',');
  }
  const header = '# Generated from deploy/monitoring/alerts.yaml.';
  expectContent('alerts.yaml', `${header}\n${stringify(alerts, { lineWidth: 0 })}`);
});

test.skipIf(lacks('helm'))('kubernetes.yaml has the services and nodes of the chart', () => {
  const parts = ['services', 'nodes'].flatMap((name) => ['-s', `templates/${name}.yaml`]);
  const manifest = helm(['template', 'fencepost', ...parts])
    .replace(/^# Source: .*\n/gm, '')
    .replace(/\n+/g, '\n');
  const header = [
    '# A cluster of three nodes, for Kubernetes 1.28 or newer, generated from deploy/helm.',
    '# There is no published image, so replace the one below with your own.',
    '# docs/operate/kubernetes.md shows how to create its secret and start it.',
  ];
  expectContent('../kubernetes.yaml', [...header, manifest].join('\n'));
});

test('the chart has the version of the package', () => {
  const { version } = JSON.parse(read('../../package.json'));
  expect(parse(read('Chart.yaml'))).toMatchObject({ version, appVersion: version });
});
