import { readFileSync } from 'node:fs';

/**
 * The version of this package. The relative path to `package.json` is the same from `src` and
 * `dist`.
 */
export const fencepostVersion: string = readVersion(
  readFileSync(new URL('../../package.json', import.meta.url), 'utf8'),
);

function readVersion(manifest: string): string {
  const fields: unknown = JSON.parse(manifest);
  const isManifest = typeof fields === 'object' && fields !== null && 'version' in fields;
  if (!isManifest) throw new TypeError('package.json has no version');
  return String(fields.version);
}
