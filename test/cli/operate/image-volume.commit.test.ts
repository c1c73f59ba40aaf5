import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { exitCodes } from '../../../src/cli/exit-codes.ts';
import { checkVolume } from '../../../src/cli/operate/image-volume.ts';
import { fencepostCommand, repositoryFolder } from '../../harness/product.ts';
import { startServer } from '../../harness/server-process.ts';
import { temporaryFolder } from '../../store/temporary-folder.ts';

/* `npm run guests -- docker` runs the real image. */

const env = { IMAGE_OF_FENCEPOST: '1' };

test('only the production image sets the variable, and only the test image has a volume', () => {
  const dockerfile = fs.readFileSync(join(repositoryFolder(), 'deploy/Dockerfile'), 'utf8');
  const stagesWith = (line: RegExp) =>
    dockerfile.split(/^(?=FROM )/m).flatMap((it) => (line.test(it) ? it.split('\n', 1) : []));
  expect(stagesWith(/^ENV IMAGE_OF_FENCEPOST=1$/m)).toEqual(['FROM base']);
  expect(stagesWith(/^VOLUME/m)).toEqual(['FROM base AS test']);
});

test.each([
  ['my volume', true],
  ['my volume/new/folder', true],
  ['link/new', true],
  ['my volume 2', false],
  ['my volume/..', false],
  ['my volume/way out', false],
])('with a mount at "my volume", the folder "%s" is accepted: %s', (name, isAccepted) => {
  const parent = temporaryFolder();
  fs.mkdirSync(join(parent, 'my volume'), { recursive: true });
  fs.symlinkSync('my volume', join(parent, 'link'));
  fs.symlinkSync('..', join(parent, 'my volume/way out'));
  const point = fs.realpathSync(join(parent, 'my volume')).replaceAll(' ', '\\040');
  const mounts = `1 0 8:1 /a / rw - ext4 sda1 rw\n2 1 8:1 /b ${point} rw - ext4 sda1 rw\n`;
  const reading = vi.spyOn(fs, 'readFileSync').mockReturnValue(mounts);
  onTestFinished(() => reading.mockRestore());
  const check = expect(() => checkVolume(`${parent}/${name}`, env));
  if (isAccepted) check.not.toThrow();
  else check.toThrow("on the container's own file system");
});

describe.skipIf(process.platform !== 'linux')('on the root file system', () => {
  test.each([[['serve']], [['restore', 'backup']]])('%j creates no data', (args) => {
    // The temporary folder may be a mount, and the command must not get as far as creating this.
    const folder = '/bin/sh/data';
    const command = [fencepostCommand, ...args, '--data', folder];
    const { status, stderr } = spawnSync(process.execPath, command, { env, encoding: 'utf8' });
    expect(stderr).toMatch(/"docker run -v fencepost:\/bin\/sh\/data".*"dev"/);
    expect(status).toBe(exitCodes.usage);
  });

  test('existing data still opens', async () => {
    const dataFolder = temporaryFolder();
    await (await startServer({ dataFolder })).stop();
    expect(await (await startServer({ dataFolder, env })).stop()).toMatchObject({ code: 0 });
  });
});
