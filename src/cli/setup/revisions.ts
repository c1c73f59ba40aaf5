import { createHash } from 'node:crypto';
import { decodeSavedText } from '../../base/saved-text.ts';
import type { Draft } from './draft.ts';

/*
 * A revision is one version of the installers' content. The folder lists all that it has seen, and
 * a machine stores the one that it has. Half of the name depends on the earlier revisions: suppose
 * that a colleague has removed a setting again. A copy that still has it must not know the result.
 */

const file = 'revisions';

/**
 * Returns the installers' list, which ends with the revision of these contents. It starts with
 * `untracked` if the folder had none, as in a pipeline that was written for 0.7.0 or earlier.
 */
export function addRevision(draft: Draft, contents: readonly Buffer[], isNew: boolean): string {
  const isTracked = isNew || draft.has(file);
  const { lines = [] } = draft.has(file) ? decodeSavedText(draft.read(file), file) : {};
  // Skips anything else, such as the markers of a merge conflict.
  const seen: string[] = lines.join(' ').match(/[\da-f]{12}-[\da-f]{12}/g) ?? [];
  const content = shortHash(contents.map(shortHash).join());
  if (!seen.at(-1)?.startsWith(content)) seen.push(`${content}-${shortHash(seen.join())}`);
  const text = `${seen.join('\n')}\n`;
  draft.write(file, text);
  return isTracked ? text : `untracked\n${text}`;
}

export function shortHash(content: string | Buffer): string {
  return createHash('sha256').update(content).digest('hex').slice(0, 12);
}
