import { fileURLToPath } from 'node:url';
import { prepareEnvironment } from '../../python/environment.ts';
import type { Form } from '../form.ts';

export const pathOf = (relative: string): string =>
  fileURLToPath(new URL(relative, import.meta.url));

export const packageFolder = pathOf('../../../clients/python');

/** Returns the Python with the libraries and web servers; undefined if they can't be installed. */
export function preparePython(): string | undefined {
  return prepareEnvironment('clients', { protocol: 3 })?.python;
}

export function prepare(): readonly Form[] {
  const python = preparePython();
  if (python === undefined) return [];
  const command = ['env', `PYTHONPATH=${packageFolder}/src`, python, pathOf('driver.py')];
  return [
    { title: 'Python with threads', form: 'threads', command },
    { title: 'Python with asyncio', form: 'asyncio', command },
    { title: 'Python with valkey-py', form: 'valkey', command },
  ];
}
