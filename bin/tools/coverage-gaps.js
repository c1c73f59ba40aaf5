/*
 * Vitest measures `src` in its workers, and Node.js measures the build in child processes. The two
 * compile a statement differently, so it is identified by its start in the source.
 */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { eachMapping, TraceMap } from '@jridgewell/trace-mapping';

/** @typedef {import('node:inspector').Profiler.ScriptCoverage} Script */
/** @typedef {{ line: number, column: number }} Position */
/** @typedef {Record<string, { start: Position, end: Position }>} StatementMap */
/** @typedef {{ path: string, statementMap: StatementMap, s: Record<string, number> }} Counts */
/** @typedef {Record<string, Counts>} Coverage Istanbul's format */
/** @typedef {{ id: string, first: number, last: number, hasRun: boolean }} Statement */

/**
 * Returns the positions in the source that have run in a build, as PATH:LINE:COLUMN.
 *
 * @param {string} folder the value of NODE_V8_COVERAGE
 * @param {string} build only its files with a source map count
 * @returns {Set<string>}
 */
export function readProcesses(folder, build) {
  const prefix = `${pathToFileURL(build).href}/`;
  /** @type {Map<string, Uint8Array>} For each character of a file, 1 if it has run. */
  const files = new Map();
  for (const name of readdirSync(folder)) {
    for (const script of readScripts(join(folder, name))) {
      const file = script.url.startsWith(prefix) ? fileURLToPath(script.url) : undefined;
      if (file === undefined || !existsSync(`${file}.map`)) continue;
      files.set(file, withScript(files.get(file) ?? new Uint8Array(statSync(file).size), script));
    }
  }
  return new Set([...files].flatMap(([file, hasRun]) => positionsOf(file, hasRun)));
}

/**
 * Returns a line for each file with statements that haven't run, and a summary.
 *
 * @param {string} root
 * @param {Coverage} inWorkers
 * @param {Set<string>} inProcesses
 * @returns {string}
 */
export function describeGaps(root, inWorkers, inProcesses) {
  const files = Object.values(inWorkers).map((file) => {
    const all = statementsOf(file);
    const gaps = all.filter(({ id, hasRun }) => !hasRun && !inProcesses.has(id));
    return { path: relative(root, file.path), all, gaps };
  });
  const lines = files
    .filter(({ gaps }) => gaps.length > 0)
    .map(({ path, all, gaps }) => `${path} (${gaps.length} of ${all.length}): ${rangesOf(gaps)}\n`);
  const missed = files.flatMap(({ gaps }) => gaps).length;
  const total = files.flatMap(({ all }) => all).length;
  return `${lines.sort().join('')}\nNo test ran ${missed} of ${total} statements.\n`;
}

/**
 * @param {string} file
 * @returns {Script[]} nothing if the process was killed while it wrote the file
 */
function readScripts(file) {
  try {
    return JSON.parse(readFileSync(file, 'utf8')).result;
  } catch (failure) {
    if (failure instanceof SyntaxError) return [];
    throw failure;
  }
}

/**
 * @param {Uint8Array} earlier the characters that other processes have run
 * @param {Script} script
 * @returns {Uint8Array}
 */
function withScript(earlier, { functions }) {
  const hasRun = new Uint8Array(earlier.length);
  // V8 lists a range before the ranges inside it.
  for (const { startOffset, endOffset, count } of functions.flatMap(({ ranges }) => ranges)) {
    hasRun.fill(Math.sign(count), startOffset, endOffset);
  }
  for (let at = 0; at < earlier.length; at += 1) if (earlier[at]) hasRun[at] = 1;
  return hasRun;
}

/**
 * @param {string} file
 * @param {Uint8Array} hasRun
 * @returns {string[]}
 */
function positionsOf(file, hasRun) {
  const lineStarts = [...readFileSync(file, 'utf8').matchAll(/(?<=^|\n)/g)].map(
    ({ index }) => index,
  );
  /** @type {string[]} */
  const positions = [];
  eachMapping(new TraceMap(readFileSync(`${file}.map`, 'utf8')), (mapping) => {
    const { source, originalLine, originalColumn, generatedLine, generatedColumn } = mapping;
    if (source === null || !hasRun[(lineStarts[generatedLine - 1] ?? 0) + generatedColumn]) return;
    positions.push(`${resolve(dirname(file), source)}:${originalLine}:${originalColumn}`);
  });
  return positions;
}

/**
 * @param {Counts} file
 * @returns {Statement[]}
 */
function statementsOf({ path, statementMap, s: counts }) {
  return Object.entries(statementMap).map(([index, { start, end }]) => ({
    id: `${path}:${start.line}:${start.column}`,
    first: start.line,
    last: end.line,
    hasRun: (counts[index] ?? 0) > 0,
  }));
}

/**
 * @param {Statement[]} statements
 * @returns {string} their lines, as in "3, 7-12"
 */
function rangesOf(statements) {
  /** @type {{ first: number, last: number }[]} */
  const ranges = [];
  for (const { first, last } of statements.toSorted((left, right) => left.first - right.first)) {
    const previous = ranges.at(-1);
    if (previous === undefined || first > previous.last + 1) ranges.push({ first, last });
    else previous.last = Math.max(previous.last, last);
  }
  return ranges.map(({ first, last }) => (first === last ? first : `${first}-${last}`)).join(', ');
}
