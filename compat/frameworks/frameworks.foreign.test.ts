import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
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
  const spring = extractSection('Spring');
  for (const version of ['3.4.13', '4.2.1']) describeSpring(spring, version);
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

function describeSpring(section: Section, version: string): void {
  const { folder } = section;
  const read = (file: string): string => readFileSync(folder + file, 'utf8');
  const target = `dist/${version}`;
  mkdirSync(folder + target, { recursive: true });
  // Maven takes no property for the version of a parent.
  const project = read('pom.xml').replace(/(<parent>.*?<version>)[^<]+/s, `$1${version}`);
  writeFileSync(`${folder}${target}/pom.xml`, project);
  writeFileSync(`${folder}dist/Application.java`, read('Application.java') + read('dist/1.java'));
  const list = ['dependency:build-classpath', '-Dmdep.outputFile=classpath'];
  const source = {
    language: `Spring Boot ${version}`,
    requirement: 'java' as const,
    fetch: ['mvn', '-B', '-q', '-f', target, ...list],
    build: ['javac', '-cp', `@${target}/classpath`, '-d', target, 'dist/Application.java'],
  };
  if (!buildDriver(source, pathToFileURL(folder).href)) return;
  const classpath = `${folder}${target}:${read(`${target}/classpath`)}`;
  const versioned = { ...section, heading: source.language };
  describeSection(versioned, {
    command: ['java', '-XX:TieredStopAtLevel=1', '-cp', classpath, 'fencepost.Application'],
    locks: [{ kind: 'registry' }, { kind: 'shedlock' }],
  });
}

function describeNest(section: Section): void {
  const flags = ['--ignoreConfig', '--noCheck', '--experimentalDecorators', '--module', 'nodenext'];
  const source = {
    language: 'NestJS',
    requirement: 'nestjs' as const,
    fetch: ['npm', '--prefix', section.folder, 'ci'],
    build: ['../../../node_modules/.bin/tsc', ...flags, 'dist/1.ts'],
  };
  if (!buildDriver(source, pathToFileURL(section.folder).href)) return;
  describeSection(section, {
    command: [process.execPath, `${section.folder}application.js`],
    locks: [{ kind: 'redlock' }],
  });
}
