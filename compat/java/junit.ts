import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect } from 'vitest';
import { javaArgs } from './java-client.ts';

/** The system properties of a JUnit test. */
export type Properties = Readonly<Record<string, string | number | boolean>>;

export const junitMsMax = 500_000;

/**
 * Runs JUnit. Its output, which names the failed tests, becomes part of the error.
 *
 * @param name a class, or `Class#method`
 */
export async function runJunit(name: string, properties: Properties): Promise<void> {
  const given = Object.entries(properties).map(([key, value]) => `-D${key}=${value}`);
  const junit = ['org.junit.platform.console.ConsoleLauncher', 'execute', '--disable-banner'];
  const selection = `--select-${name.includes('#') ? 'method' : 'class'}=fencepost.${name}`;
  const args = [...given, ...javaArgs(), ...junit, selection];
  const failure = await promisify(execFile)('java', args, { timeout: junitMsMax }).then(
    () => undefined,
    (error: { stdout: string }) => error.stdout || String(error),
  );
  expect(failure).toBeUndefined();
}
