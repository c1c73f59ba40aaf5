import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { BadOptionsError, messageOf } from '../base/errors.ts';
import { isBinary, quoteText, unescapeText } from '../base/lossless-text.ts';
import { placeOf, readSavedLines, readTextToEdit } from '../base/saved-text.ts';
import { replaceFile } from '../store/replace-file.ts';
import { checkSetting } from './check-setting.ts';
import { chosenSettings, findSetting } from './config-table.ts';
import { addPatterns, splitPatterns } from './key-patterns.ts';
import { findDanger, findDefaultPassword, isHarmless } from './redis-settings.ts';
import { findOddity, forFlag, type ReadFile } from './secret-files.ts';

/*
 * The configuration file (`--config`). It has the syntax of redis.conf: one setting per line, a
 * name followed by its value. Values with spaces need quotes. Lines that start with # are comments.
 */

export interface ConfigFile {
  /** Validated values by name. */
  readonly values: ReadonlyMap<string, string>;
  /** The settings of Redis that have no meaning here. */
  readonly ignored: ReadonlySet<string>;
  readonly warnings: readonly string[];
}

/**
 * Reads a configuration file and those that it includes.
 *
 * @throws FencepostError `BAD_OPTION`, with one line for each error
 */
export function readConfigFile(file: string, readFile: ReadFile): ConfigFile {
  const reader = new ConfigReader(readFile);
  forFlag('--config', () => reader.read(file));
  reader.checkDefaultUser();
  if (reader.errors.length > 0) throw new BadOptionsError(reader.errors);
  return reader;
}

class ConfigReader implements ConfigFile {
  readonly values = new Map<string, string>();
  readonly ignored = new Set<string>();
  readonly warnings: string[] = [];
  readonly errors: string[] = [];
  readonly #readFile: ReadFile;
  /** The files that are being read, to detect a cycle. */
  readonly #open = new Set<string>();
  /** The password's hash in a line `user default`, by the place of the line. */
  readonly #defaultHashes = new Map<string, string>();
  /** Includes the values of `requirepass` that a later line overrides. */
  readonly #passwordHashes = new Set<string>();

  constructor(readFile: ReadFile) {
    this.#readFile = readFile;
  }

  read(file: string): void {
    const lines = readSavedLines(this.#readFile(file), file);
    this.#open.add(file);
    for (const [at, line] of lines.entries()) {
      const words = splitLine(line);
      const place = placeOf(file, at);
      const problem = words === undefined ? 'unbalanced quotes' : this.#apply(words, place);
      if (problem !== undefined) this.errors.push(`${place}: ${problem}`);
    }
    this.#open.delete(file);
  }

  /** CONFIG REWRITE in Redis describes `default` in a line that only repeats `requirepass`. */
  checkDefaultUser(): void {
    for (const [place, hash] of this.#defaultHashes) {
      if (hash === '' || this.#passwordHashes.has(hash)) continue;
      const advice = 'set requirepass and remove this line, or move it to an --aclfile';
      this.errors.push(`${place}: the password of 'default' isn't that of requirepass: ${advice}`);
    }
  }

  /** @returns the reason if the line is invalid */
  #apply([first, ...values]: readonly string[], place: string): string | undefined {
    if (first === undefined) return undefined;
    const name = nameOf(first);
    const value = values.join(' ');
    const defaultHash = name === 'user' ? findDefaultPassword(values) : undefined;
    if (defaultHash !== undefined) return void this.#defaultHashes.set(place, defaultHash);
    const danger = findDanger(name, value);
    if (danger !== undefined) return `'${name}' is not supported: ${danger}`;
    const setting = name === 'config-file' ? undefined : findSetting(name);
    if (setting?.changes === 'never' || isHarmless(name)) {
      if (value !== setting?.initial) this.ignored.add(name);
      return undefined;
    }
    if (setting === undefined && name !== 'include') {
      // The line may be a password, or contain one: `requirepass=…`.
      const isName = values.length > 0 && /^[a-z]+([-_][a-z]+)*$/.test(name);
      return isName ? `unknown setting '${name}'` : 'expected a setting, a space and its value';
    }
    if (values.slice(1).some((word) => word.startsWith('#'))) {
      return `'${name}' is followed by a comment; put that in a line of its own`;
    }
    const takesSeveral = name === 'bind' || setting?.kind === 'patterns';
    if (values.length === 0 || (values.length > 1 && !takesSeveral)) {
      return `'${name}' needs one value, got ${values.length}; put quotes around spaces`;
    }
    if (isBinary(value)) return 'the escapes are not UTF-8, in which \\xe4 is \\xc3\\xa4';
    if (setting === undefined) return this.#include(value);
    if (setting.kind === 'patterns') return this.#addPatterns(name, values);
    const checked = checkSetting(setting, value);
    if (!checked.ok) return `${checked.problem}, got '${value}'`;
    const oddity = name === 'requirepass' ? findOddity(value) : undefined;
    if (oddity !== undefined) this.warnings.push(`${place}: the password includes ${oddity}`);
    if (name === 'requirepass' && value !== '') {
      this.#passwordHashes.add(createHash('sha256').update(value).digest('hex'));
    }
    this.values.set(name, checked.text);
    return undefined;
  }

  /** As with `save` in Redis, lines add up, and an empty value cancels the earlier ones. */
  #addPatterns(name: string, patterns: readonly string[]): undefined {
    const earlier = patterns[0] === '' ? '' : (this.values.get(name) ?? '');
    this.values.set(name, addPatterns(earlier, patterns));
  }

  #include(file: string): string | undefined {
    if (this.#open.has(file)) return `${file} includes itself`;
    if (/[*?[]/.test(file)) return "'include' takes no wildcards; name each file";
    try {
      this.read(file);
      return undefined;
    } catch (failure) {
      return `cannot include the file: ${messageOf(failure)}`;
    }
  }
}

/** Returns the name of a setting that may be written as its flag, such as `--data` for `dir`. */
function nameOf(word: string): string {
  const written = word.toLowerCase().replace(/^--/, '');
  const name = chosenSettings.find(({ flag }) => flag === written)?.name;
  return name === undefined || name === 'config-file' ? written : name;
}

/**
 * Splits a line into words, as Redis does. Returns none for a comment or an empty line, and
 * undefined if a quote isn't closed or is followed by another character.
 */
function splitLine(line: string): readonly string[] | undefined {
  const text = line.trim();
  if (text.startsWith('#')) return [];
  const words: string[] = [];
  const word = /\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s"']+))(?=\s|$)/sy;
  while (word.lastIndex < text.length) {
    const [, escaped, literal, plain] = word.exec(text) ?? [];
    if (escaped !== undefined) words.push(unescapeText(escaped));
    else if (literal !== undefined) words.push(literal.replaceAll("\\'", "'"));
    else if (plain !== undefined) words.push(plain);
    else return undefined;
  }
  return words;
}

/**
 * Changes settings in a configuration file (CONFIG REWRITE). Replaces the file atomically, and
 * keeps its other lines.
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
  replaceFile(file, rewriteConfig(readTextToEdit(fs.readFileSync(file), file), changes));
}

const rewriteMark = '# Added by CONFIG REWRITE';

/** Returns the text of a configuration file with other values for some settings. */
export function rewriteConfig(
  text: string,
  changes: ReadonlyMap<string, string | undefined>,
): string {
  const written = new Set<string>();
  const given = text.split('\n');
  const names = given.map((line) => nameOf(splitLine(line)?.[0] ?? ''));
  // An included file may have the same settings, so the new values must come after it.
  const includeAt = names.lastIndexOf('include');
  const lines = given.flatMap((line, at) => {
    const name = names[at] ?? '';
    // The only valid `user` line repeats the old password.
    if (name === 'user' && changes.has('requirepass')) return [];
    if (!changes.has(name)) return [line];
    const value = changes.get(name);
    // If the file contains a setting several times, only the last value would count.
    if (value === undefined || written.has(name) || at < includeAt) return [];
    written.add(name);
    return [lineOf(name, value)];
  });
  const added = [...changes].flatMap(([name, value = includeAt === -1 ? undefined : '']) =>
    value === undefined || written.has(name) ? [] : [lineOf(name, value)],
  );
  if (added.length === 0) return lines.join('\n');
  while (lines.at(-1) === '') lines.pop();
  const mark = lines.includes(rewriteMark) ? [] : ['', rewriteMark];
  return `${[...lines, ...mark, ...added].join('\n')}\n`;
}

function lineOf(name: string, value: string): string {
  if (findSetting(name)?.kind !== 'patterns') return `${name} ${quote(value)}`;
  // The empty value cancels the patterns of included files. A leading # would start a comment.
  const patterns = splitPatterns(value).map((pattern) => pattern.replace(/^#/, '\\#'));
  return [name, ...['', ...patterns].map(quote)].join(' ');
}

function quote(value: string): string {
  return /^[^\s"'#\p{Cc}][^\s"'\p{Cc}]*$/u.test(value) ? value : quoteText(value);
}
