import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { repositoryFolder } from '../harness/product.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

/* Runs the script of the service `init`. `npm run guests -- docker` runs it under Compose. */

const file = fs.readFileSync(join(repositoryFolder(), 'deploy/compose.yaml'), 'utf8');
const { init } = parse(file, { merge: true }).services;

/** Returns a function that starts the same container, and tells whether it asks for a period. */
function createContainer(firstStart: string): (exitCode?: number) => boolean {
  const folder = temporaryFolder();
  fs.mkdirSync(folder);
  const stub = '#!/bin/sh\necho "$@"\nexit "$EXIT_CODE"\n';
  fs.writeFileSync(join(folder, 'fencepost'), stub, { mode: 0o755 });
  const script = init.command[0].replaceAll('$$', '$').replaceAll('/tmp/', `${folder}/`);
  const [shell, ...flags] = init.entrypoint;
  return (exitCode = 0) => {
    const PATH = `${folder}:${process.env.PATH}`;
    const env = { PATH, FIRST_START: firstStart, EXIT_CODE: `${exitCode}` };
    const { status, stdout } = spawnSync(shell, [...flags, script], { env, encoding: 'utf8' });
    expect([status, stdout]).toEqual([exitCode, expect.stringMatching(/^cluster init .*\n$/)]);
    return stdout.includes('--start-over');
  };
}

test.each(['', 'no', 'false', '0'])('FIRST_START=%j creates a cluster with a period', (value) => {
  expect(createContainer(value)()).toBe(true);
});

test('FIRST_START=yes skips the period only until the container has succeeded once', () => {
  const start = createContainer('yes');
  expect([start(69), start(), start()]).toEqual([false, false, true]);
});
