import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { findFakeTimeLibrary } from './fake-time.ts';

/*
 * The one rule for checks that need more than Node.js and openssl: a tool, a download, the git
 * history or a privilege. If it is missing, a contributor's machine skips the check and prints why.
 * With `CI` set, the check fails, because a job that has run nothing must not be green. A caller
 * whose machine can't have something names it in `TEST_EXCLUDE`, such as `TEST_EXCLUDE=dotnet`.
 *
 * Programs such as the budget and the nightly runner use this module, so it doesn't import Vitest.
 */

/** Returns what is wrong, or undefined if the requirement is met. */
export type Probe = () => string | undefined;

/** The requirements that are the same for every check. */
const probes = {
  'cloud-sdks': () =>
    findFailure(
      ['python3', '-c', 'import boto3, confluent_kafka, moto, redis'],
      "pip install boto3 confluent-kafka 'moto[dynamodb,s3]' redis",
    ),
  curl: () => findFailure(['curl', '--version'], 'Debian: curl'),
  faketime: () => (findFakeTimeLibrary() ? undefined : 'no libfaketime (Debian: faketime)'),
  fish: () => findFailure(['fish', '--version'], 'Debian: fish'),
  haproxy: () => findFailure(['haproxy', '-v'], 'Debian: haproxy'),
  helm: () => findFailure(['helm', 'version'], 'conda-forge: kubernetes-helm'),
  network: () => (findOutsideAddress() ? undefined : 'no IPv4 address other than loopback'),
  perl: () => findFailure(['perl', '-e', '1'], 'Debian: perl'),
  promtool: () => findFailure(['promtool', '--version'], 'Debian: prometheus'),
  redis: () => findFailure(['redis-server', '--version'], 'Debian: redis-server'),
  // Later versions have more commands, fields and options, so a comparison with them fails.
  'redis-7.0': () => {
    const version = findRedisVersion();
    if (version?.startsWith('7.0.')) return undefined;
    return `the path has redis-server ${version ?? 'in no version'} (Debian 12 has 7.0)`;
  },
  'redis-cli': () => findFailure(['redis-cli', '--version'], 'Debian: redis-tools'),
  script: () => findFailure(['script', '-qec', 'true', '/dev/null'], 'Debian: bsdutils'),
  shellcheck: () => findFailure(['shellcheck', '--version'], 'Debian: shellcheck'),
  sqlite: () => findFailure(['sqlite3', '--version'], 'Debian: sqlite3'),
  zsh: () => findFailure(['zsh', '-c', ':'], 'Debian: zsh'),
} satisfies Record<string, Probe>;

/** For these, the check supplies the probe, because it knows which packages or rights it needs. */
const probedByChecks = [
  'budget',
  'chromium',
  'dotnet',
  'git-history',
  'go',
  'java',
  'loop-devices',
  'mariadb',
  'mounts',
  'namespaces',
  'nestjs',
  'official-node',
  'php',
  'postgresql',
  'python',
  'ruby',
  'rust',
] as const;

export type Requirement = keyof typeof probes | (typeof probedByChecks)[number];

/** The names that `TEST_EXCLUDE` accepts. test/README.md describes them. */
export const requirementNames: readonly string[] = [
  ...Object.keys(probes),
  ...probedByChecks,
].sort();

/**
 * Returns the names in a value of `TEST_EXCLUDE`.
 *
 * @throws Error if a name is unknown
 */
export function parseExclusions(text: string | undefined): readonly string[] {
  const names = (text ?? '').split(',').flatMap((name) => name.trim() || []);
  const unknown = names.filter((name) => !requirementNames.includes(name));
  if (unknown.length === 0) return names;
  const known = requirementNames.join(', ');
  throw new Error(`TEST_EXCLUDE has the unknown name ${unknown.join(', ')}; choose from ${known}`);
}

const printed = new Set<string>();

/**
 * Returns whether a check must be skipped, and prints the reason. At the top of a file, a failure
 * affects the whole file, so a test with the tag `nightly` calls this in its body or in a hook.
 *
 * @throws Error if `CI` is set, and the requirement is neither met nor excluded
 */
export function lacks(name: keyof typeof probes): boolean;
export function lacks(name: Requirement, probe: Probe): boolean;
export function lacks(name: Requirement, probe?: Probe): boolean {
  const usual: Partial<Record<Requirement, Probe>> = probes;
  const reason = findSkipReason(name, probe ?? usual[name] ?? (() => 'it has no probe'));
  if (reason === undefined) return false;
  if (!printed.has(reason)) process.stderr.write(`skipped: ${reason}\n`);
  printed.add(reason);
  return true;
}

/**
 * Applies the rule. An excluded requirement isn't probed, so its downloads aren't even tried.
 *
 * @throws Error if `CI` is set, and the requirement is neither met nor excluded
 */
export function findSkipReason(
  name: Requirement,
  probe: Probe,
  env: NodeJS.ProcessEnv = process.env,
): string | undefined {
  if (parseExclusions(env.TEST_EXCLUDE).includes(name)) return `TEST_EXCLUDE names ${name}`;
  const problem = probe();
  if (problem === undefined) return undefined;
  const reason = `a check needs ${name}: ${problem}`;
  if (!env.CI) return reason;
  throw new Error(`${reason}. CI is set, so provide it, or add ${name} to TEST_EXCLUDE`);
}

/** Runs a command. If it fails, returns why, with `advice` on how to get what it needs. */
export function findFailure(
  command: readonly string[],
  advice: string,
  cwd?: string,
): string | undefined {
  const [program = '', ...args] = command;
  const { status, error, stdout, stderr } = spawnSync(program, args, { cwd, encoding: 'utf8' });
  if (status === 0) return undefined;
  if (error !== undefined) return `cannot run ${program}: ${error.message} (${advice})`;
  const lastLine = (stderr.trim() || stdout.trim()).split('\n').at(-1);
  return `"${command.join(' ')}" failed: ${lastLine} (${advice})`;
}

/** Returns a problem unless a Debian package has installed `path`. */
export function findMissingFile(path: string, debianPackage: string): string | undefined {
  return existsSync(path) ? undefined : `${path} doesn't exist (Debian: ${debianPackage})`;
}

/** Returns the version of redis-server, or undefined if it is not installed. */
export function findRedisVersion(): string | undefined {
  const { stdout } = spawnSync('redis-server', ['--version'], { encoding: 'utf8' });
  return /v=(\S+)/.exec(stdout ?? '')?.[1];
}

/** Returns an address of this machine whose connections a server regards as remote. */
export function findOutsideAddress(): string | undefined {
  return Object.values(networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .find(({ internal, family }) => !internal && family === 'IPv4')?.address;
}
