import { readFileSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { Command } from 'commander';
import { displayText, quoteText } from '../../base/lossless-text.ts';
import type { FencepostClient } from '../../client/client.ts';
import { escapeGlob } from '../../client/command-keys.ts';
import { refuseLostBytes } from '../arguments.ts';
import { findMilliseconds } from '../duration.ts';
import { reportFailure, writeUsageError } from '../exit-codes.ts';
import { translateRedisOptions } from '../redis-options.ts';
import { checkUsage, runProgram } from '../usage.ts';
import type { Action, Shell } from './action.ts';
import { addLockCommands } from './lock-commands.ts';

const historyFile = join(homedir(), '.fencepost_history');

const historyLineCountMax = 1_000;

/** The number of locks that are suggested when the user presses Tab. */
const suggestionCountMax = 50;

/**
 * `fencepost shell`: runs the commands that the user enters, and releases the locks taken here at
 * the end.
 *
 * @returns the exit code of the last command
 */
export const shell: Action = async ({ client, connection, isJson, isQuoted, serverSuffix }) => {
  const owners = new Map<string, string>();
  let exitCode = 0;
  let hasExited = false;
  // The input can end while earlier lines still run. Node.js throws if `lines` is used then.
  let isClosed = false;
  let interrupted: AbortController | undefined;
  const createProgram = (signal: AbortSignal) => {
    const exit = (code: number) => {
      exitCode = code;
    };
    return createShellProgram(exit, { connection, isJson, isQuoted, serverSuffix, owners, signal });
  };
  const commandNames = createProgram(AbortSignal.abort()).commands.map((each) => each.name());
  const lines = createInterface({
    input: process.stdin,
    output: process.stdout,
    prompt: process.stdin.isTTY ? 'fencepost> ' : '',
    history: readHistory(),
    historySize: historyLineCountMax,
    removeHistoryDuplicates: true,
    completer: (line: string, reply: (failure: null, result: [string[], string]) => void) => {
      void complete(line, commandNames, client).then((result) => isClosed || reply(null, result));
    },
  });
  lines.once('close', () => {
    isClosed = true;
  });
  lines.on('history', writeHistory);
  lines.on('SIGINT', () => (interrupted === undefined ? lines.close() : interrupted.abort()));
  lines.prompt();
  for await (const line of lines) {
    const words = readWords(line, isQuoted);
    if (/^(exit|quit)$/.test(words[0] ?? '')) {
      hasExited = true;
      break;
    }
    interrupted = new AbortController();
    const { signal } = interrupted;
    try {
      refuseLostBytes(line);
      const program = createProgram(signal);
      // The shell has no such options, but `-h HOST` must fail instead of showing the help.
      const args = translateRedisOptions(program, words);
      checkUsage(program, args);
      if (args.length > 0) await runProgram(program, { args, given: words });
    } catch (failure) {
      if (!signal.aborted) exitCode = reportFailure(failure);
    }
    interrupted = undefined;
    if (!isClosed) lines.prompt();
  }
  lines.close();
  // Ctrl-D leaves the cursor on the line of the prompt.
  if (process.stdin.isTTY && !hasExited) process.stdout.write('\n');
  for (const [name, owner] of owners) await client.call('KUNLOCK', name, owner);
  return exitCode;
};

function createShellProgram(exit: (code: number) => void, shell: Shell): Command {
  const program = new Command('fencepost')
    .exitOverride()
    .configureOutput({ outputError: writeUsageError })
    .configureHelp({ commandUsage: (command) => `${command.name()} ${command.usage()}` })
    .addHelpText('after', '\nLocks taken here are released when you leave with `exit` or Ctrl-D.');
  addLockCommands(program, exit, shell);
  return program;
}

/**
 * Splits a line into words, which may be quoted. Also accepts the commands of Kahuna's shell:
 * `lock NAME MS`, `extend-lock NAME MS` and `get-lock NAME`.
 */
function readWords(line: string, isQuoted: boolean): readonly string[] {
  // With escapes, a word keeps its double quotes, and the command decodes it.
  const words = isQuoted
    ? [...line.matchAll(/"(?:[^"\\]|\\.)*"|'([^']*)'|\S+/g)].map(([word, single]) =>
        single?.startsWith('"') ? quoteText(single) : (single ?? word),
      )
    : [...line.matchAll(/"([^"]*)"|'([^']*)'|\S+/g)].map(
        ([word, double, single]) => double ?? single ?? word,
      );
  const [command = '', name = '', ttl = '', ...others] = words;
  // Scripts for Kahuna read the row of the table.
  if (command === 'get-lock') return ['get', '--table', ...words.slice(1)];
  const verb = command.replace(/-lock$/, '');
  const hasTtl = /^(lock|extend)$/.test(verb) && findMilliseconds(ttl) !== undefined;
  if (!hasTtl) return words.length > 0 ? [verb, ...words.slice(1)] : words;
  return [verb, name, '--ttl', /\d$/.test(ttl) ? `${ttl}ms` : ttl, ...others];
}

/** Completes a command, or the name of a lock. Returns the suggestions and the completed word. */
async function complete(
  line: string,
  commandNames: readonly string[],
  client: FencepostClient,
): Promise<[string[], string]> {
  const words = line.trimStart().split(/\s+/);
  const word = words.at(-1) ?? '';
  if (words.length === 1) return [commandNames.filter((name) => name.startsWith(word)), word];
  const names: string[] = [];
  try {
    for await (const { name } of client.list(`${escapeGlob(word)}*`)) {
      // Other names could control the terminal.
      if (displayText(name) !== name) continue;
      if (names.push(name) === suggestionCountMax) break;
    }
  } catch {
    // Without a server, there is nothing to suggest.
  }
  return [names, word];
}

function readHistory(): string[] {
  try {
    return readFileSync(historyFile, 'utf8').trim().split('\n').reverse();
  } catch {
    return [];
  }
}

/** @param lines the latest one first */
function writeHistory(lines: readonly string[]): void {
  try {
    writeFileSync(historyFile, `${lines.toReversed().join('\n')}\n`, { mode: 0o600 });
  } catch {
    // The home folder may be read-only.
  }
}
