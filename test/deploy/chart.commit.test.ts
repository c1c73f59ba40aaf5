import { execFile } from 'node:child_process';
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, onTestFinished, test } from 'vitest';
import { parseAllDocuments } from 'yaml';
import { Config, readSettings } from '../../src/config/config.ts';
import { chosenSettings, variableOf } from '../../src/config/config-table.ts';
import { splitPatterns } from '../../src/config/key-patterns.ts';
import { fencepostVersion } from '../../src/telemetry/version.ts';
import { fencepostCommand } from '../harness/product.ts';
import { lacks } from '../harness/requirements.ts';
import { startServer } from '../harness/server-process.ts';
import { helm } from './helm.ts';
import { flagsOfChart } from './values-schema.ts';

/* These tests render the chart. `npm run guests -- kubernetes` runs it. */

function render(values: object, ...flags: string[]) {
  const text = helm(['template', 'locks', '--namespace', 'shop', ...flags], values);
  const documents = parseAllDocuments(text);
  expect(documents.flatMap(({ errors }) => errors)).toEqual([]);
  const objects = documents.map((document) => document.toJS());
  return (kind: string) => objects.filter((object) => object?.kind === kind);
}

/** Returns the settings that a node reads, after Kubernetes has expanded its variables. */
function configOf(values: object): Config {
  const [{ env }] = render(values)('StatefulSet')[0].spec.template.spec.containers;
  const environment: Record<string, string> = {};
  for (const { name, value = name === 'NAMESPACE' ? 'shop' : '1' } of env) {
    expect(environment).not.toHaveProperty(name);
    environment[name] = value.replace(/\$\$|\$\(NAMESPACE\)/g, (found: string) =>
      found === '$$' ? '$' : 'shop',
    );
  }
  const known = chosenSettings.map(variableOf);
  const own = Object.keys(environment).filter((name) => name.startsWith('FENCEPOST_'));
  expect(
    own.filter((name) => !known.includes(name) && !/_(NODES|TLS|CACERT|CERT|KEY)$/.test(name)),
  ).toEqual([]);
  return new Config(readSettings({ flags: {}, environment, readFile: () => 'password' }));
}

const everything = {
  nodes: 5,
  image: { repository: 'registry.example:5000/fencepost', tag: '20261231', pullSecrets: ['pull'] },
  tls: { secret: 'certificate' },
  settings: { 'sentinel-port': 26379, 'tls-auth-clients': true },
  spread: { hosts: 'required', zones: 'required' },
  tolerations: [{ key: 'locks', operator: 'Exists' }],
  monitoring: { enabled: true },
  networkPolicy: { enabled: true },
  backups: { claim: 'backups' },
};

describe.skipIf(lacks('helm'))('the chart', () => {
  test.each([{}, { nodes: 1, resources: null, podSecurityContext: null }, everything])(
    'passes the linter with values %#',
    (values) => {
      expect(helm(['lint', '--strict'], values)).toContain('0 chart(s) failed');
    },
  );

  test.each([1, 3, 5])('gives each of %i nodes a service at its peer address', (nodes) => {
    const services = render({ nodes })('Service').filter(({ spec }) => !spec.sessionAffinity);
    const peers = services.map(({ metadata }, at) => `${at + 1}=${metadata.name}.shop.svc:17379`);
    expect(peers).toHaveLength(nodes);
    expect(configOf({ nodes }).text('peers')).toBe(peers.join());
  });

  test('accepts the default of every setting', () => {
    const own = chosenSettings.filter(({ flag }) => !flagsOfChart.includes(flag));
    const settings = Object.fromEntries(own.map(({ flag, initial }) => [flag, initial]));
    const config = configOf({ settings, tls: { secret: 'certificate' } });
    for (const { name } of own) expect(config.match([name])).toEqual(new Config().match([name]));
  });

  test('passes numbers, booleans, lists and any text on to the server', () => {
    const patterns = ['a b:*', '$(NAMESPACE)$$', `"it's": {{ x }} # é`];
    const config = configOf({
      settings: {
        maxmemory: 4_000_000_000,
        'lease-guard': 0.5,
        'cluster-enabled': false,
        'guard-locks': patterns,
        'tokens-above': 0,
      },
    });
    expect(config.number('maxmemory')).toBe(4_000_000_000);
    expect(config.text('lease-guard')).toBe('0.5');
    expect(config.text('cluster-enabled')).toBe('no');
    expect(config.text('tokens-above')).toBe('0');
    const escaped = patterns.map((pattern) => pattern.replaceAll(' ', '\\ '));
    expect(splitPatterns(config.text('guard-locks'))).toEqual(escaped);
  });

  test.each([
    ['nodes', { nodes: 2 }],
    ['tag', { image: { tag: 1.1 } }],
    ['memory', { resources: { limits: { memory: '512m' } } }],
    ['replicas', { replicas: 3 }],
    ['size', { storage: { size: '10GB' } }],
    ['enabled', { tls: { enabled: true } }],
    ['maxmemory', { settings: { maxmemory: 'lots' } }],
    ['max-memory', { settings: { 'max-memory': '1gb' } }],
    ['maxclients', { settings: { maxclients: -1 } }],
    ['requirepass', { settings: { requirepass: 'secret' } }],
    ['keep', { backups: { keep: 0 } }],
    ['claim', { backups: { claim: 'a; b' } }],
  ])('rejects a wrong value for %s', (name, values) => {
    expect(() => render(values)).toThrow(new RegExp(`schema.*${name}`, 's'));
  });

  test.each([
    [{}, 'set image.repository'],
    [{ tag: 'mine' }, 'set image.repository'],
    [{ repository: 'fencepost:old', tag: 'new' }, 'already has a tag'],
  ])('refuses the image %o', (image, problem) => {
    expect(() => render({ image })).toThrow(problem);
  });

  test.each([
    ['registry.example:5000/fencepost', `:${fencepostVersion}`],
    ['registry.example/fencepost:mine', ''],
    ['registry.example/fencepost@sha256:0123', ''],
  ])('completes the image %s with "%s"', (repository, suffix) => {
    const [{ spec }] = render({ image: { repository } })('StatefulSet');
    expect(spec.template.spec.containers[0].image).toBe(repository + suffix);
  });

  test.each([{ schedule: '@daily' }, { keep: 7 }])('refuses %o without a claim', (backups) => {
    expect(() => render({ backups })).toThrow('without backups.claim');
  });

  test('rejects a release name that no service can have', () => {
    expect(() => helm(['template', '1.locks'])).toThrow('choose another name');
  });
});

describe.skipIf(lacks('helm'))('with its options, the chart', () => {
  test('renders the same objects each time if the secret exists, as Argo CD needs', () => {
    const values = { ...everything, existingSecret: 'mine' };
    expect(render(values)('Secret')).toEqual([]);
    expect(helm(['template', 'locks'], values)).toBe(helm(['template', 'locks'], values));
  });

  test('declares HTTPS to a mesh, and lets a pod with only IPv6 reach its own node', () => {
    const all = render(everything);
    expect(all('Service')[0].spec.ports[0]).toMatchObject({ name: 'http', appProtocol: 'https' });
    expect(all('StatefulSet')[0].spec.template.spec.hostAliases).toEqual(
      ['127.0.0.1', '::1'].map((ip) => ({ ip, hostnames: ['locks-fencepost.shop.svc'] })),
    );
  });

  test('creates a cluster only in an installation that allows it', () => {
    const jobs = (values: object, ...flags: string[]) =>
      JSON.stringify(render(values, ...flags)('Job'));
    expect(jobs({})).toContain('cluster init');
    expect(jobs({}, '--is-upgrade')).not.toContain('cluster init');
    expect(jobs({ createCluster: false })).not.toContain('cluster init');
  });

  test('creates it with a recovery period if it is rendered offline', () => {
    const commands = JSON.stringify(render({})('Job')).match(/cluster init \S+/g);
    expect(commands).toEqual(['cluster init --start-over']);
  });

  test("lets its jobs through the network policy, and keeps them out of the nodes' service", () => {
    const all = render(everything);
    const [, { from, ports }] = all('NetworkPolicy')[0].spec.ingress;
    expect(ports).toEqual([8379, 7380, 26379, 9379].map((port) => ({ port })));
    const jobs = [all('Job')[0], all('CronJob')[0].spec.jobTemplate];
    for (const { metadata, spec } of [...all('Pod'), ...jobs.map((job) => job.spec.template)]) {
      expect(metadata.labels).toEqual(from[0].podSelector.matchLabels);
      expect(spec).toMatchObject({
        imagePullSecrets: [{ name: 'pull' }],
        tolerations: everything.tolerations,
        containers: [{ image: 'registry.example:5000/fencepost:20261231' }],
      });
    }
  });

  test("prunes its backups, but never a lost cluster's last one", async () => {
    const [job] = render({ backups: { claim: 'backups', keep: 1 } })('CronJob');
    const [, flags, script] = job.spec.jobTemplate.spec.template.spec.containers[0].command;
    const cwd = await mkdtemp(join(tmpdir(), 'fencepost-chart-'));
    onTestFinished(() => rm(cwd, { recursive: true }));
    const backUpNewServer = async (...dates: readonly string[]): Promise<void> => {
      const server = await startServer();
      onTestFinished(async () => void (await server.stop()));
      const program = `"${process.execPath}" "${fencepostCommand}" "$@" --port ${server.port}`;
      for (const date of dates) {
        const functions = `fencepost() { ${program}; }; date() { echo ${date}; }`;
        await promisify(execFile)('sh', [flags, `${functions}\n${script}`], { cwd });
      }
    };
    await backUpNewServer('1Z');
    const last = await readFile(join(cwd, 'locks-fencepost.1Z.backup'));
    await backUpNewServer('2Z', '3Z');
    const names = await readdir(cwd);
    expect(names.filter((name) => name.includes('Z'))).toEqual(['locks-fencepost.3Z.backup']);
    const files = await Promise.all(names.map((name) => readFile(join(cwd, name))));
    expect(files.filter((bytes) => bytes.equals(last))).toHaveLength(1);
  });

  test('restricts every alert to the job that the ServiceMonitor sets', () => {
    const all = render(everything);
    const job = all('ServiceMonitor')[0].spec.endpoints[0].relabelings[0].replacement;
    const { rules } = all('PrometheusRule')[0].spec.groups[0];
    expect(rules.length).toBeGreaterThan(10);
    for (const { expr } of rules) {
      const selectors = expr.match(/\b(up|fencepost_\w+)\b(\{.*?\})?/g);
      for (const selector of selectors) expect(selector).toContain(`{job="${job}"`);
    }
  });
});
