import { readFileSync, writeFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import { findFailure, lacks } from '../../test/harness/requirements.ts';
import { buildDriver, canDescribe, reportSkipped } from '../adapters/driver-build.ts';
import { targetKind } from '../harness/target.ts';
import { describePhp } from '../php/php-client.ts';
import { prepareEnvironment } from '../python/environment.ts';
import { extractSection, type Section } from './page.ts';
import { describeSection } from './page-suite.ts';

/* Runs the code of docs/use/frameworks.md with the real frameworks. */

const isSkipped = targetKind !== 'fencepost' || lacks('haproxy') || lacks('redis');
if (isSkipped) {
  reportSkipped('docs/use/frameworks.md');
} else {
  describeLaravel(extractSection('Laravel'));
  describeSymfony(extractSection('Symfony'));
  describeRails(extractSection('Rails with Sidekiq'));
  describeDjango(extractSection('Django with Celery'));
  describeSpring(extractSection('Spring'));
  describeNest(extractSection('NestJS'));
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
  const gems = ['ruby', '-e', 'gem "railties"; gem "activejob"; gem "sidekiq"'];
  const advice = 'Debian: ruby-railties ruby-activejob ruby-sidekiq';
  if (!canDescribe('Rails', 'ruby', () => findFailure(gems, advice))) return;
  describeSection(section, {
    command: ['ruby', `${section.folder}application.rb`],
    locks: [{ kind: 'pool' }, { kind: 'cache', isGuarded: true }],
  });
}

function describeDjango(section: Section): void {
  // ../python/celery.foreign.test.ts may be installing the same packages at the same time.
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
    requirement: 'java' as const,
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
    requirement: 'nestjs' as const,
    fetch: ['npm', '--prefix', section.folder, 'ci', '--engine-strict=false'],
    build: ['../../../node_modules/.bin/tsc', ...flags, 'dist/1.ts'],
  };
  if (!buildDriver(source, pathToFileURL(section.folder).href)) return;
  describeSection(section, {
    command: [process.execPath, `${section.folder}application.js`],
    locks: [{ kind: 'redlock' }],
  });
}
