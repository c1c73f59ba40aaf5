import { prepareEnvironment } from '../python/environment.ts';
import { type Form, pathOf } from './forms.ts';

/** Returns the Python files with the oldest redis-py that they name, if it can be installed. */
export function prepareOldestPython(): readonly Form[] {
  const python = prepareEnvironment('examples-oldest', { protocol: 2 })?.python;
  if (python === undefined) return [];
  const command = [python, pathOf('driver.py')];
  return [
    { title: 'threads on redis-py 5', form: 'threads', command },
    { title: 'asyncio on redis-py 5', form: 'asyncio', command },
  ];
}
