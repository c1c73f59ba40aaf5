import { type ByteString, byteStringOfText } from '../base/byte-string.ts';
import { GlobSet } from '../base/glob-set.ts';
import { escapeInvisible } from '../base/lossless-text.ts';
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
  const unquoted = [text, ...escaped]
    .join(' ')
    .replace(inCurlyQuotes, (_, inner: string) => inner.replace(/(?<!\\) /g, '\\ '));
  return splitPatterns(unquoted).join(' ');
}

/** A word processor or a wiki puts these in place of straight quotes. */
const inCurlyQuotes = /(?<=^|[^\\] |^ )[“”„‘’‚«]([^“”„‘’‚«»]*)[“”‘’»](?= |$)/g;

export function splitPatterns(text: string): readonly string[] {
  return text.match(/(?:\\.|\S)+/gs) ?? [];
}

/**
 * Returns a function that tests keys against the patterns; undefined if there are none.
 *
 * @param onSlow called once if matching becomes slow, which also depends on the keys; see `GlobSet`
 */
export function findMatcher(
  text: string,
  onSlow?: () => void,
): ((key: ByteString, meter?: Meter) => boolean) | undefined {
  const patterns = splitPatterns(text).map(byteStringOfText);
  if (patterns.length === 0) return undefined;
  const globs = new GlobSet(patterns, onSlow);
  return (key, meter) => globs.matches(key, meter);
}

/**
 * Returns a warning if a pattern looks like a list or like a switch. It may still be meant, because
 * keys can contain any character.
 */
export function findPatternWarning(name: string, text: string): string | undefined {
  const patterns = splitPatterns(text);
  const odd = patterns.find((pattern) => isSwitch(pattern) || partsOf(pattern)[0] !== pattern);
  if (odd === undefined) return undefined;
  const given = `${name} has the pattern ${shown(odd)}`;
  if (isSwitch(odd)) {
    const advice = `for all keys, write --${name} '*'; for none, leave the setting out`;
    return `${given}, which matches only the key of that name: ${advice}`;
  }
  const meant = patterns.flatMap(partsOf);
  const flags = meant.map((pattern) => `--${name} ${shown(pattern)}`).join(' ');
  const others = `or ${shown(meant.join(' '))} in its variable`;
  return `${given}, which looks like a list but is one pattern: write ${flags}, ${others}`;
}

function isSwitch(pattern: string): boolean {
  return /^(yes|no|true|false|on|off|all|none|0|1)$/i.test(pattern);
}

/** Returns the patterns that a list such as `a:*,b:*`, `{a,b}:*` or `["a:*"]` stands for. */
function partsOf(pattern: string): readonly string[] {
  if (/^\[["']|["']\]$/.test(pattern)) return partsOf(pattern.replace(/^\[|\]$|["']/g, ''));
  const [, before, choices, after] = /^([^{]*)\{([^{}\\]*,[^{}]*)\}(.*)$/s.exec(pattern) ?? [];
  if (choices !== undefined) return choices.split(',').map((each) => `${before}${each}${after}`);
  // A space is part of a name, as in `my lock:*`, unless it follows a wildcard or a separator.
  const spaced = pattern.replace(/([*,;|])(?:\\\s)+/g, '$1,');
  return spaced.match(/(?:\\.|\[[^\]]*\]|[^,;|])+/gs) ?? [pattern];
}

function shown(pattern: string): string {
  return `'${escapeInvisible(pattern)}'`;
}
