import fs from 'node:fs';
import { FencepostError } from '../base/errors.ts';
import { replaceFile } from '../store/replace-file.ts';

/*
 * The configuration file (`--config`). It has the syntax of redis.conf: one setting per line, a
 * name followed by its value. Values with spaces need quotes. Lines that start with # are comments.
 */

/** A setting in a configuration file. */
interface Directive {
  readonly name: string;
  readonly values: readonly string[];
  /** Names the file and line for error messages. */
  readonly source: string;
}

/** @throws FencepostError `BAD_OPTION` if quotes are unbalanced */
export function parseConfigFile(file: string, text: string): readonly Directive[] {
  return text.split('\n').flatMap((line, at) => {
    const words = splitLine(line);
    const source = `${file}, line ${at + 1}`;
    if (words === undefined) throw new FencepostError('BAD_OPTION', `${source}: unbalanced quotes`);
    const [name, ...values] = words;
    return name === undefined ? [] : [{ name: name.toLowerCase(), values, source }];
  });
}

/**
 * Splits a line into words, as Redis does. Returns none for a comment or an empty line, and
 * undefined if a quote isn't closed or is followed by another character.
 */
function splitLine(line: string): readonly string[] | undefined {
  const text = line.trim();
  if (text.startsWith('#')) return [];
  const words: string[] = [];
  const word = /\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s"']+))(?=\s|$)/y;
  while (word.lastIndex < text.length) {
    const [, escaped, literal, plain] = word.exec(text) ?? [];
    if (escaped !== undefined) words.push(withoutEscapes(escaped));
    else if (literal !== undefined) words.push(literal.replaceAll("\\'", "'"));
    else if (plain !== undefined) words.push(plain);
    else return undefined;
  }
  return words;
}

const escapes: Readonly<Record<string, string>> = {
  n: '\n',
  r: '\r',
  t: '\t',
  b: '\b',
  a: '\x07',
};

function withoutEscapes(text: string): string {
  return text.replaceAll(/\\(?:x([0-9a-fA-F]{2})|(.))/g, (_, hex?: string, char = '') =>
    hex === undefined ? (escapes[char] ?? char) : String.fromCharCode(Number.parseInt(hex, 16)),
  );
}

/**
 * Changes settings in a configuration file (CONFIG REWRITE). Replaces the file atomically, and
 * keeps its other lines as they are.
 *
 * @param changes undefined removes a setting
 * @throws Error if the file can't be written
 */
export function rewriteConfigFile(
  file: string,
  changes: ReadonlyMap<string, string | undefined>,
): void {
  // Reading a pipe again would block.
  if (!fs.statSync(file).isFile()) throw new Error('it is not a regular file');
  replaceFile(file, rewriteConfig(fs.readFileSync(file, 'utf8'), changes));
}

const rewriteMark = '# Added by CONFIG REWRITE';

/** Returns the text of a configuration file with other values for some settings. */
export function rewriteConfig(
  text: string,
  changes: ReadonlyMap<string, string | undefined>,
): string {
  const written = new Set<string>();
  const lines = text.split('\n').flatMap((line) => {
    const name = splitLine(line)?.[0]?.toLowerCase() ?? '';
    if (!changes.has(name)) return [line];
    const value = changes.get(name);
    // If the file contains a setting several times, only the last value would count.
    if (value === undefined || written.has(name)) return [];
    written.add(name);
    return [`${name} ${quote(value)}`];
  });
  const added = [...changes].flatMap(([name, value]) =>
    value === undefined || written.has(name) ? [] : [`${name} ${quote(value)}`],
  );
  if (added.length === 0) return lines.join('\n');
  while (lines.at(-1) === '') lines.pop();
  const mark = lines.includes(rewriteMark) ? [] : ['', rewriteMark];
  return `${[...lines, ...mark, ...added].join('\n')}\n`;
}

function quote(value: string): string {
  if (/^[^\s"'#][^\s"']*$/.test(value)) return value;
  const escaped = value.replaceAll(/["\\]/g, '\\$&').replaceAll('\n', '\\n');
  return `"${escaped.replaceAll('\r', '\\r').replaceAll('\t', '\\t')}"`;
}
