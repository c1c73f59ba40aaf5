import { existsSync, readFileSync } from 'node:fs';

/**
 * The version of this package. The relative path to `package.json` is the same from `src` and
 * `dist`.
 */
export const fencepostVersion: string = readVersion(
  readFileSync(new URL('../../package.json', import.meta.url), 'utf8'),
);

const checksumFile = new URL('../../archive.sha256', import.meta.url);

/** The SHA-256 of the archive that this program comes from. Empty unless an installer wrote it. */
export const archiveChecksum: string = existsSync(checksumFile)
  ? readFileSync(checksumFile, 'latin1').replace(/\W.*/s, '')
  : '';

function readVersion(manifest: string): string {
  const fields: unknown = JSON.parse(manifest);
  const isManifest = typeof fields === 'object' && fields !== null && 'version' in fields;
  if (!isManifest) throw new TypeError('package.json has no version');
  return String(fields.version);
}
