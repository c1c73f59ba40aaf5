import { existsSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { findFailure } from '../../test/harness/requirements.ts';
import { canDescribe } from '../adapters/driver-build.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { drivenClient } from '../adapters/lock-driver.ts';

const folder = fileURLToPath(new URL('.', import.meta.url));

export interface Environment {
  readonly python: string;
  /** The protocol version that redis-py uses by default. */
  readonly protocol: 2 | 3;
  /** The pinned versions of the packages. */
  readonly requirements: string;
}

/** Returns undefined if Python or a package is not available. */
export function prepareEnvironment(
  name: string,
  { protocol, folderName = name }: Pick<Environment, 'protocol'> & { readonly folderName?: string },
): Environment | undefined {
  const path = `${folder}environments/${folderName}`;
  const python = `${path}/bin/python`;
  const file = `${folder}${name}.txt`;
  const create = ['python3', '-m', 'venv', path];
  const install = [python, '-m', 'pip', 'install', '--quiet', '--requirement', file];
  const advice = 'it needs Python 3.15 and PyPI';
  const prepare = (): string | undefined =>
    (existsSync(`${path}/bin/pip`) ? undefined : findFailure(create, advice)) ??
    findFailure(install, advice);
  if (!canDescribe(`the packages in ${name}.txt`, 'python', prepare)) return undefined;
  return { python, protocol, requirements: readFileSync(file, 'utf8') };
}

interface PythonOptions
  extends Pick<LockClient, 'extendsAutomatically' | 'lacksExtension' | 'storedKey'> {
  /** The protocol version, unless it is the default one. */
  readonly resp?: 2 | 3;
}

/** @param library its name in lock_driver.py */
export function pythonClient(
  { python, requirements, protocol }: Environment,
  library: string,
  { resp, ...options }: PythonOptions = {},
): LockClient {
  const packageName = library.startsWith('redis-py')
    ? 'redis'
    : library.replace(/-(auto-renewal|cluster)$/, '');
  return drivenClient({
    ...options,
    name: resp === undefined ? library : `${library} over RESP${resp},`,
    version: new RegExp(`^${packageName}==(.+)$`, 'm').exec(requirements)?.[1] ?? 'unknown',
    protocol: resp ?? protocol,
    command: [python, `${folder}lock_driver.py`, library, ...(resp ? [String(resp)] : [])],
  });
}
