import fs from 'node:fs';
import path from 'node:path';
import { FencepostError } from '../../base/errors.ts';

/**
 * Refuses to create data on the root file system of the production image, whose Dockerfile sets
 * the variable. The container that replaced this one would start empty, and grant the locks that
 * workers still hold.
 *
 * @throws FencepostError `BAD_OPTION`
 */
export function checkVolume(
  folder: string,
  environment: Readonly<Record<string, string | undefined>>,
): void {
  if (environment.IMAGE_OF_FENCEPOST !== '1' || isOnVolume(folder)) return;
  const sentences = [
    `${folder} is on the container's own file system, so the next container would start empty,`,
    'and grant locks that workers still hold.',
    `Mount a volume, as with "docker run -v fencepost:${path.resolve(folder)}",`,
    'or start a temporary server with the command "dev"; see docs/operate/containers.md',
  ];
  throw new FencepostError('BAD_OPTION', sentences.join(' '));
}

/** Device numbers can't decide this, because a volume may be on the same disk as the root. */
function isOnVolume(folder: string): boolean {
  let existing = path.resolve(folder);
  while (!fs.existsSync(existing)) existing = path.dirname(existing);
  const real = `${fs.realpathSync(existing)}/`;
  return mountPoints().some((point) => point !== '/' && real.startsWith(`${point}/`));
}

/** The kernel writes white space and backslashes as octal escapes; see proc_pid_mountinfo(5). */
function mountPoints(): readonly string[] {
  const lines = fs.readFileSync('/proc/self/mountinfo', 'utf8').split('\n');
  const decode = (_: string, octal: string) => String.fromCharCode(Number.parseInt(octal, 8));
  return lines.flatMap((line) => line.split(' ')[4]?.replace(/\\([0-7]{3})/g, decode) ?? []);
}
