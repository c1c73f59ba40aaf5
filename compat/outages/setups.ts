import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { findFailure, type Requirement } from '../../test/harness/requirements.ts';
import { buildDriver, canDescribe } from '../adapters/driver-build.ts';
import { describePhp } from '../php/php-client.ts';
import { prepareEnvironment } from '../python/environment.ts';

/**
 * `defaults` is the address of node 1, with the library's own timeouts. The other modes have the
 * options of the guides. No mode changes how a library reconnects.
 */
export type Mode = 'defaults' | 'HAProxy' | 'Sentinel' | 'all nodes' | 'Redlock port';

export interface Setup extends Traits {
  readonly command: readonly string[];
  readonly library: string;
  readonly mode: Mode;
}

interface Traits {
  /** Set if the server wakes the library's waiters. The other libraries poll. */
  readonly hasWaiter?: boolean;
  /** The problem with which the library also stays broken on Redis, as the control must show. */
  readonly givesUp?: RegExp;
}

type Row = readonly [library: string, modes: readonly Mode[], traits?: Traits];

const folder = fileURLToPath(new URL('.', import.meta.url));
const node = [process.execPath, `${folder}node-worker.js`];
const usualModes = ['defaults', 'HAProxy', 'Sentinel'] as const;
const waits = { hasWaiter: true };

/** The negative control: this client takes locks again, but doesn't subscribe again. */
export const deafSetup: Setup = {
  command: node,
  library: 'deaf:ioredis6',
  mode: 'defaults',
  hasWaiter: true,
  givesUp: /did not wake the waiter/,
};

/** Returns the setups of the libraries that are installed, and reports the others as skipped. */
export function findSetups(): readonly Setup[] {
  const chosen = new RegExp(process.env.COMPAT_WORKERS ?? '');
  return [forNode, forJava, forPython, forGo, forRuby, forPhp, forRust]
    .flatMap((find) => find())
    .filter(({ library, mode }) => chosen.test(`${library} (${mode})`));
}

function forNode(): readonly Setup[] {
  return setupsOf(node, [
    ['FencepostClient', ['defaults', 'all nodes'], waits],
    ['recipe:ioredis5', ['Sentinel']],
    ['recipe:ioredis6', ['Sentinel']],
    ['subscriber:ioredis5', ['defaults', 'HAProxy'], waits],
    ['subscriber:ioredis6', usualModes, waits],
    ['subscriber:redis3', ['defaults'], waits],
    ['subscriber:redis4', ['defaults'], waits],
    ['subscriber:redis5', ['defaults'], waits],
    ['subscriber:redis6', usualModes, waits],
    ['ioredfour:ioredis6', ['defaults', 'Sentinel'], waits],
    ['redlock3:ioredis5', ['defaults']],
    ['redlock4:ioredis5', ['defaults']],
    ['redlock5:ioredis5', ['defaults', 'Redlock port']],
    ['@sesamecare-oss/redlock:ioredis5', ['defaults']],
    ['@redis-kit/lock:redis5', ['defaults']],
    ['@microfleet/ioredis-lock:ioredis5', ['defaults']],
    ['redis-semaphore:ioredis5', ['defaults']],
    ['redlock-universal:redis6', ['defaults']],
    ['node-redis-warlock:redis3', ['defaults']],
  ]);
}

function forJava(): readonly Setup[] {
  const target = '../java/target/outages';
  const maven = 'mvn --batch-mode --quiet --file ../java dependency:build-classpath';
  const fetch = `${maven} -Dmdep.outputFile=target/outages/classpath`;
  const compile = `javac -cp "$(cat ${target}/classpath)" -d ${target} Worker.java`;
  if (!build('java', { fetch, compile })) return [];
  const packages = readFileSync(`${folder}${target}/classpath`, 'utf8').trim();
  const light = ['-XX:+UseSerialGC', '-XX:TieredStopAtLevel=1', '-Xmx128m'];
  const command = ['java', ...light, '-cp', `${folder}${target}:${packages}`, 'Worker'];
  return setupsOf(command, [
    ['Redisson', usualModes, waits],
    ['Spring:Lettuce', usualModes, waits],
    ['Spring:Jedis', ['defaults'], waits],
  ]);
}

function forPython(): readonly Setup[] {
  const environment = prepareEnvironment('redis-py-8', { protocol: 3, folderName: 'outages' });
  if (environment === undefined) return [];
  const command = [environment.python, `${folder}worker.py`];
  return setupsOf(command, [
    ['redis-py', usualModes],
    ['python-redis-lock', ['defaults'], waits],
    ['pottery', ['defaults']],
  ]);
}

function forGo(): readonly Setup[] {
  const compile = 'go -C ../go build -o bin/outages ./outages';
  if (!build('go', { fetch: 'go -C ../go mod download', compile })) return [];
  const command = [`${folder}../go/bin/outages`];
  return setupsOf(command, [
    ['redsync', usualModes],
    ['redislock', ['defaults']],
    ['rueidislock', ['defaults', 'HAProxy'], waits],
  ]);
}

function forRuby(): readonly Setup[] {
  const probe = () => findFailure(['ruby', '-e', 'require "redis"'], 'Debian: ruby-redis');
  if (!canDescribe('redis-rb', 'ruby', probe)) return [];
  return setupsOf(['ruby', `${folder}worker.rb`], [['redis-rb', usualModes]]);
}

function forPhp(): readonly Setup[] {
  const rows: Row[] = [];
  const debianPackages = [
    'php-symfony-lock',
    'php-illuminate-cache',
    'php-illuminate-redis',
  ] as const;
  describePhp({ name: 'Symfony and Laravel', debianPackages }, () => {
    rows.push(
      ['Symfony:predis', ['defaults']],
      ['Symfony:phpredis', ['defaults', 'HAProxy'], { givesUp: /went away|not in database/ }],
      ['Laravel:predis', ['defaults']],
      ['Laravel:phpredis', ['defaults', 'HAProxy'], { givesUp: /not in database/ }],
    );
  });
  return setupsOf(['php', `${folder}worker.php`], rows);
}

function forRust(): readonly Setup[] {
  const fetch = 'cd ../rust && cargo fetch --locked';
  const compile = 'cd ../rust && cargo build --release --locked --offline --bin outages';
  if (!build('rust', { fetch, compile })) return [];
  const command = [`${folder}../rust/target/release/outages`];
  return setupsOf(command, [['rslock', ['defaults', 'Redlock port']]]);
}

function setupsOf(command: readonly string[], rows: readonly Row[]): readonly Setup[] {
  return rows.flatMap(([library, modes, traits]) =>
    modes.map((mode) => ({ command, library, mode, ...traits })),
  );
}

function build(language: Requirement, scripts: Record<'fetch' | 'compile', string>): boolean {
  const commands = { fetch: ['sh', '-c', scripts.fetch], build: ['sh', '-c', scripts.compile] };
  return buildDriver({ language, requirement: language, ...commands }, import.meta.url);
}
