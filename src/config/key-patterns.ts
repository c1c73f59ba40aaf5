import { type ByteString, byteStringOfText } from '../base/byte-string.ts';
import { Glob } from '../base/glob.ts';
import type { Meter } from '../base/meter.ts';

/*
 * A setting with several patterns of keys. Its text separates them with spaces, so a space within a
 * pattern has a backslash before it, as any character of a pattern may.
 */

/** Returns the text of a setting with further patterns, each of which may contain spaces. */
export function addPatterns(text: string, patterns: readonly string[]): string {
  const escaped = patterns.map((pattern) =>
    pattern.replace(/\\.|[\s\\]/gs, (found) => (found.length === 1 ? `\\${found}` : found)),
  );
  return [text, ...escaped].filter((part) => part !== '').join(' ');
}

export function splitPatterns(text: string): readonly string[] {
  return text.match(/(?:\\.|\S)+/gs) ?? [];
}

/** Returns a function that tests keys against the patterns; undefined if there are none. */
export function findMatcher(
  text: string,
): ((key: ByteString, meter?: Meter) => boolean) | undefined {
  const globs = splitPatterns(text).map((pattern) => new Glob(byteStringOfText(pattern)));
  if (globs.length === 0) return undefined;
  return (key, meter) => globs.some((glob) => glob.matches(key, meter));
}
