import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import {
  findFailure,
  lacks,
  type Probe,
  type Requirement,
} from '../../test/harness/requirements.ts';

export interface DriverSource {
  /** The language, for messages. */
  readonly language: string;
  readonly requirement: Requirement;
  /** Downloads the packages. */
  readonly fetch: readonly string[];
  readonly build: readonly string[];
}

/**
 * Compiles the driver program in the folder of the test, and returns whether it can run. It can't
 * if the toolchain or a package is not available. A program that doesn't compile fails its test.
 */
export function buildDriver(source: DriverSource, testUrl: string): boolean {
  const { language, requirement, fetch, build } = source;
  const cwd = fileURLToPath(new URL('.', testUrl));
  const name = `the ${language} driver program compiles`;
  const advice = `the ${language} clients need their toolchain and their packages`;
  if (!canDescribe(name, requirement, () => findFailure(fetch, advice, cwd))) return false;
  const [program = '', ...args] = build;
  const built = spawnSync(program, args, { cwd, encoding: 'utf8' });
  test(name, () => {
    expect(built.status, built.stderr).toBe(0);
  });
  return built.status === 0;
}

/** Applies `lacks` to suites that can't even be listed without their tools. */
export function canDescribe(name: string, requirement: Requirement, probe: Probe): boolean {
  if (!lacks(requirement, probe)) return true;
  reportSkipped(name);
  return false;
}

/** Shows such suites as one skipped test, because Vitest fails a file that has no tests. */
export function reportSkipped(name: string): void {
  test(name, ({ skip }) => skip());
}
