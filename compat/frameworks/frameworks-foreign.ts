import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import { expect, test } from 'vitest';
import { redisIsMissing } from '../../test/harness/server-process.ts';
import { buildDriver } from '../driver-build.ts';
import { hasHaproxy } from '../haproxy.ts';
import { describePhp } from '../php/php-client.ts';
import { prepareEnvironment } from '../python/environment.ts';
import { targetKind } from '../target.ts';
import { extractSection, type Section } from './page.ts';
import { describeSection } from './page-suite.ts';

/* Runs the code of docs/frameworks.md with the real frameworks. */

const canRun = targetKind === 'fencepost' && hasHaproxy && !redisIsMissing;
test.skipIf(!canRun)('Fencepost is the target, and haproxy and redis-server are installed', () => {
  expect(canRun).toBe(true);
});
if (canRun) {
  describeLaravel(extractSection('Laravel'));
  describeSymfony(extractSection('Symfony'));
  describeRails(extractSection('Rails with Sidekiq'));
  describeDjango(extractSection('Django with Celery'));
  describeSpring(extractSection('Spring'));
  describeNest(extractSection('NestJS'));
} else {
  console.warn('docs/frameworks.md is skipped: it needs Fencepost, haproxy and redis-server');
}

function describeLaravel(section: Section): void {
  describePhp({ name: 'Laravel', debianPackages: ['php-laravel-framework'] }, () =>
    describeSection(section, {
      command: ['php', `${section.folder}application.php`],
      locks: [
        { kind: 'cache' },
        { kind: 'middleware' },
        // A process whose job was refused as a duplicate may run the other's, and release its lock.
        { kind: 'unique', falseAlarm: 'lock-taken-away' },
        { kind: 'scheduler', isGuarded: true },
        { kind: 'funnel' },
      ],
      losesName: true,
    }),
  );
}

function describeSymfony(section: Section): void {
  const parts = ['lock', 'yaml', 'messenger', 'redis-messenger'].map((one) => `php-symfony-${one}`);
  describePhp({ name: 'Symfony', debianPackages: ['php-symfony-framework-bundle', ...parts] }, () =>
    describeSection(section, {
      command: ['php', `${section.folder}application.php`],
      locks: [{ kind: 'unnamed', isUnnamed: true }, { kind: 'named' }],
      losesName: true,
    }),
  );
}

function describeRails(section: Section): void {
  const { status } = spawnSync('ruby', ['-e', 'gem "railties"; gem "activejob"; gem "sidekiq"']);
  test.skipIf(status !== 0)('Rails and Sidekiq are installed', () => expect(status).toBe(0));
  if (status !== 0) {
    return console.warn('Rails is skipped (Debian: ruby-railties ruby-activejob ruby-sidekiq)');
  }
  describeSection(section, {
    command: ['ruby', `${section.folder}application.rb`],
    locks: [{ kind: 'pool' }, { kind: 'cache', isGuarded: true }],
  });
}

function describeDjango(section: Section): void {
  // ../python/celery-foreign.ts may be installing the same packages at the same time.
  const environment = prepareEnvironment('celery', { protocol: 3, folderName: 'frameworks' });
  if (environment === undefined) return;
  describeSection(section, {
    command: [environment.python, `${section.folder}application.py`],
    locks: [{ kind: 'cache', isGuarded: true }, { kind: 'redis-py' }, { kind: 'once' }],
  });
}

function describeSpring(section: Section): void {
  const { folder } = section;
  const read = (file: string): string => readFileSync(folder + file, 'utf8');
  writeFileSync(`${folder}dist/Application.java`, read('Application.java') + read('dist/1.java'));
  const source = {
    language: 'Spring Boot',
    fetch: ['mvn', '-B', '-q', 'dependency:build-classpath', '-Dmdep.outputFile=dist/classpath'],
    build: ['javac', '-cp', '@dist/classpath', '-d', 'dist', 'dist/Application.java'],
  };
  if (!buildDriver(source, pathToFileURL(folder).href)) return;
  const classpath = `${folder}dist:${read('dist/classpath')}`;
  describeSection(section, {
    command: ['java', '-XX:TieredStopAtLevel=1', '-cp', classpath, 'fencepost.Application'],
    locks: [{ kind: 'registry' }, { kind: 'shedlock' }],
  });
}

function describeNest(section: Section): void {
  const flags = ['--ignoreConfig', '--noCheck', '--experimentalDecorators', '--module', 'nodenext'];
  const source = {
    language: 'NestJS',
    fetch: ['npm', '--prefix', section.folder, 'ci', '--engine-strict=false'],
    build: ['../../../node_modules/.bin/tsc', ...flags, 'dist/1.ts'],
  };
  if (!buildDriver(source, pathToFileURL(section.folder).href)) return;
  describeSection(section, {
    command: [process.execPath, `${section.folder}application.js`],
    locks: [{ kind: 'redlock' }],
  });
}
