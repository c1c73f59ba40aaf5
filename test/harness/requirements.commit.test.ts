import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { repositoryFolder } from './product.ts';
import {
  findFailure,
  findSkipReason,
  lacks,
  parseExclusions,
  requirementNames,
} from './requirements.ts';

const missing = () => 'no SDK';

test.each([{}, { CI: 'true' }])('a check whose requirement is met runs with %j', (env) => {
  expect(findSkipReason('go', () => undefined, env)).toBeUndefined();
});

test("a contributor's machine skips a check, and gives the reason", () => {
  expect(findSkipReason('dotnet', missing, {})).toBe('a check needs dotnet: no SDK');
});

test.each([{ CI: 'true' }, { CI: '1', TEST_EXCLUDE: 'go' }])('a check fails with %j', (env) => {
  expect(() => findSkipReason('dotnet', missing, env)).toThrow(/no SDK.*add dotnet to TEST_EX/);
});

test('an excluded check is skipped without a probe, also in CI', () => {
  const env = { CI: 'true', TEST_EXCLUDE: 'go, dotnet' };
  expect(findSkipReason('dotnet', expect.unreachable, env)).toBe('TEST_EXCLUDE names dotnet');
});

test('an unknown name is an error, even if the requirement is met', () => {
  expect(parseExclusions('')).toEqual([]);
  const env = { TEST_EXCLUDE: 'go,nuget' };
  expect(() => findSkipReason('rust', () => undefined, env)).toThrow('unknown name nuget;');
});

test('a failure names the missing program, or repeats the last line of its error', () => {
  expect(findFailure(['sh', '-c', ':'], 'advice')).toBeUndefined();
  expect(findFailure(['/no/program'], 'advice')).toMatch(/^cannot run \/no\/program.*\(advice\)$/);
  const download = ['sh', '-c', 'echo first >&2; echo last >&2; exit 1'];
  expect(findFailure(download, 'advice')).toMatch(/failed: last \(advice\)$/);
});

test('Redis 8 serves as a Redis, but not for the comparisons with 7.0', () => {
  onTestFinished(() => void vi.unstubAllEnvs());
  vi.stubEnv('PATH', pathWith({ 'redis-server': 'echo Redis server v=8.8.0 bits=64' }));
  vi.stubEnv('TEST_EXCLUDE', '');
  vi.stubEnv('CI', 'true');
  expect(lacks('redis')).toBe(false);
  expect(() => lacks('redis-7.0')).toThrow('the path has redis-server 8.8.0');
  vi.stubEnv('CI', '');
  expect(lacks('redis-7.0')).toBe(true);
});

test.each([
  ['succeeds', { id: 'echo 0', 'apt-get': 'exit 0' }, 0],
  ['fails', { id: 'echo 0', 'apt-get': '[ "$1" = update ] || exit 100' }, 1],
  ['needs root', { id: 'echo 1000', 'apt-get': 'exit 0' }, 1],
  ['is missing', { id: 'echo 0' }, 1],
])('.ci/install-tools reports whether apt-get %s', (_, programs, status) => {
  const script = join(repositoryFolder(), '.ci', 'install-tools');
  const options = {
    env: { PATH: pathWith({ ...programs, helm: ':' }) },
    encoding: 'utf8',
  } as const;
  const result = spawnSync('bash', [script, 'maven'], options);
  expect([result.status, result.stderr.includes('maven')]).toEqual([status, status !== 0]);
});

test.each([0, 1])('.ci/install-tools --nightly exits with %i if pip does', (status) => {
  const script = join(repositoryFolder(), '.ci', 'install-tools');
  const programs = { id: 'echo 0', 'apt-get': 'echo "$@" >&2', helm: ':' };
  const PATH = pathWith({ ...programs, python3: `exit ${status}` });
  const result = spawnSync('bash', [script, '--nightly'], { env: { PATH }, encoding: 'utf8' });
  expect(result.stderr).toContain(' prometheus ');
  expect(result.stderr).not.toContain('--nightly');
  expect(result.status).toBe(status);
});

test.each([0, 1])('without Helm, .ci/install-tools exits with %i if micromamba does', (status) => {
  const script = join(repositoryFolder(), '.ci', 'install-tools');
  const PATH = pathWith({ id: 'echo 0', 'apt-get': ':', ln: ':', micromamba: `exit ${status}` });
  const result = spawnSync('bash', [script], { env: { PATH }, encoding: 'utf8' });
  expect([result.status, result.stderr.includes('helm')]).toEqual([status, status !== 0]);
});

test('test/README.md describes every name', () => {
  const page = readFileSync(join(repositoryFolder(), 'test', 'README.md'), 'utf8');
  expect(requirementNames.filter((name) => !page.includes(`\`${name}\``))).toEqual([]);
});

/** Returns a folder that contains only bash and these shell scripts. */
function pathWith(programs: Readonly<Record<string, string>>): string {
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-path-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  symlinkSync('/bin/bash', join(folder, 'bash'));
  for (const [name, text] of Object.entries(programs)) {
    writeFileSync(join(folder, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  }
  return folder;
}
