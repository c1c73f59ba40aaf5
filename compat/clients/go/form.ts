import { fileURLToPath } from 'node:url';
import { buildDriver } from '../../adapters/driver-build.ts';
import type { Form } from '../form.ts';

export const pathOf = (relative: string): string =>
  fileURLToPath(new URL(relative, import.meta.url));

export function prepare(): readonly Form[] {
  const fetch = ['go', 'list', '-deps', '.'];
  const build = ['go', 'build', '-buildvcs=false', '-o', 'bin/driver', '.'];
  const source = { language: 'Go', requirement: 'go', fetch, build } as const;
  if (!buildDriver(source, import.meta.url)) return [];
  return [{ title: 'Go', form: 'go', command: [pathOf('bin/driver')] }];
}
