import { createHash } from 'node:crypto';
import { decodeSavedText } from '../../base/saved-text.ts';
import { writeError } from '../exit-codes.ts';
import type { Draft } from './draft.ts';

/*
 * A revision is one version of the installers' content. The folder lists all that it has seen, and
 * a machine stores the one that it has. Half of the name depends on the earlier revisions: suppose
 * that a colleague has removed a setting again. A copy that still has it must not know the result.
 */

const file = 'revisions';

const OLD_SECRETS =
  "warning: this folder's secrets, users or archives are those of an earlier revision, and the " +
  'installers would bring them back. Git leaves them out, so get them from the newest folder.';

/**
 * Returns the installers' list, which ends with the revision of these contents. It starts with
 * `untracked` if the folder had none, as in a pipeline that was written for 0.7.0 or earlier.
 */
export function addRevision(
  draft: Draft,
  files: ReadonlyMap<string, Buffer>,
  isNew: boolean,
): string {
  const isTracked = isNew || draft.has(file);
  const { lines = [] } = draft.has(file) ? decodeSavedText(draft.read(file), file) : {};
  // Skips anything else, such as the markers of a merge conflict.
  const seen: string[] = lines.join(' ').match(/[\da-f]{12}-[\da-f]{12}/g) ?? [];
  const hashOf = (isInGit: boolean): string => {
    const some = [...files].filter(([name]) => /\.(conf|crt)$/.test(name) === isInGit);
    return shortHash(some.map(([, bytes]) => shortHash(bytes)).join()).slice(0, 6);
  };
  // "git pull" brings a colleague's revision, but not its secrets and archives.
  const outsideGit = hashOf(false);
  const content = outsideGit + hashOf(true);
  if (!seen.at(-1)?.startsWith(content)) seen.push(`${content}-${shortHash(seen.join())}`);
  const matchAt = seen.slice(0, -1).findLastIndex((revision) => revision.startsWith(outsideGit));
  if (matchAt >= 0 && matchAt < seen.length - 2) writeError(OLD_SECRETS);
  const text = `${seen.join('\n')}\n`;
  draft.write(file, text);
  return isTracked ? text : `untracked\n${text}`;
}

export function shortHash(content: string | Buffer): string {
  return createHash('sha256').update(content).digest('hex').slice(0, 12);
}
