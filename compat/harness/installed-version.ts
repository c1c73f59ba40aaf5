import { readFileSync } from 'node:fs';

/** Returns the version of a package in the `node_modules` of this folder. */
export function installedVersion(packageName: string): string {
  const file = new URL(`../node_modules/${packageName}/package.json`, import.meta.url);
  const manifest: unknown = JSON.parse(readFileSync(file, 'utf8'));
  if (typeof manifest !== 'object' || manifest === null || !('version' in manifest)) {
    throw new Error(`${packageName} has no version in its package.json`);
  }
  return String(manifest.version).replace(/^v/, '');
}
