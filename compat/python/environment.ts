import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';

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
  const steps = existsSync(`${path}/bin/pip`) ? [install] : [create, install];
  const failed = steps.find(
    ([program = '', ...args]) => spawnSync(program, args, { stdio: 'ignore' }).status !== 0,
  );
  test.skipIf(failed !== undefined)(`the packages in ${name}.txt are installed`, () => {
    expect(failed).toBeUndefined();
  });
  if (failed === undefined) return { python, protocol, requirements: readFileSync(file, 'utf8') };
  console.warn(`the packages in ${name}.txt are skipped because this failed: ${failed.join(' ')}`);
  return undefined;
}
