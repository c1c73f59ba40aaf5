import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { buildDriver } from '../../adapters/driver-build.ts';
import type { Form } from '../form.ts';

export const pathOf = (relative: string): string =>
  fileURLToPath(new URL(relative, import.meta.url));

export function prepare(): readonly Form[] {
  const [source, target] = [pathOf('../../../clients/java'), pathOf('target')];
  const fetch = ['mvn', '-B', '-q', '-f', source, 'dependency:build-classpath'];
  fetch.push(`-Dmdep.outputFile=${target}/classpath`, '-DincludeScope=runtime');
  // Another test file may be loading the classes, so the archive is replaced by a rename.
  const steps = [
    'new=$(mktemp -d "$0/new-XXXXXX")',
    'javac -cp "$(cat "$0/classpath")" -d "$new" driver/*.java "$1"/src/main/java/fencepost/*.java',
    'jar -cf "$new.jar" -C "$new" . && mv "$new.jar" "$0/driver.jar" && rm -r "$new"',
  ];
  const build = ['sh', '-c', steps.join(' && '), target, source];
  const driver = { language: 'Java', requirement: 'java', fetch, build } as const;
  if (!buildDriver(driver, import.meta.url)) return [];
  const classpath = `${target}/driver.jar:${readFileSync(`${target}/classpath`, 'utf8').trim()}`;
  // The optimizing compiler would compete with the servers for CPU time.
  const flags = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-cp', classpath];
  return [{ title: 'Java', form: 'java', command: ['java', ...flags, 'driver.Driver'] }];
}
