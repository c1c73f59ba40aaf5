import { type Logger, pino } from 'pino';
import type { ByteString } from '../base/byte-string.ts';
import { jsonText } from '../base/json-text.ts';
import { decodeText, displayText, quoteText } from '../base/lossless-text.ts';
import type { Caller } from '../commands/context.ts';

interface LogOptions {
  /** `debug`, `info`, `warn`, `error` or `silent`. */
  readonly level: string;
  readonly format: string;
  /** Writes one complete line. */
  readonly write: (line: string) => void;
}

/**
 * Creates the process-wide logger. It writes each line either as readable text, with the time, the
 * level, the message and its details, or as a JSON object. Both formats escape what clients can
 * put into a message or a detail, so pass names and owners as lossless text (`decodeText`).
 */
export function createLogger({ level, format, write }: LogOptions): Logger {
  const encode = format === 'json' ? jsonText : formatText;
  const destination = { write: (line: string) => write(`${encode(JSON.parse(line))}\n`) };
  return pino(
    { level, base: null, formatters: { level: (label) => ({ level: label }) } },
    destination,
  );
}

/** Maps a `redis.log` level to a pino level. */
export function levelOfRedis(level: number): 'debug' | 'info' | 'warn' {
  if (level >= 3) return 'warn';
  return level === 2 ? 'info' : 'debug';
}

/** The log truncates commands and keys to this length. */
export const shownBytesMax = 256;

/** Returns a command or a key as lossless text, truncated for the log. */
export function shortened(bytes: ByteString): string {
  const start = decodeText(bytes.slice(0, shownBytesMax));
  return bytes.length > shownBytesMax ? `${start}...` : start;
}

/** Fields that `formatText` shows without a name. */
const unnamedFields = new Set(['time', 'level', 'msg', 'err']);

/** Converts the fields from pino to text: `2026-01-31T12:00:00.000Z info  ready port=7379`. */
function formatText(fields: Readonly<Record<string, unknown>>): string {
  const head = `${new Date(Number(fields.time)).toISOString()} ${String(fields.level).padEnd(5)}`;
  const details = Object.entries(fields)
    .filter(([name]) => !unnamedFields.has(name))
    .map(([name, value]) => ` ${name}=${quote(value)}`);
  const text = String(fields.msg ?? '');
  const message = fields.source === 'script' ? displayText(text) : escapeLines(text);
  const { err } = fields;
  const stack = isRecord(err) ? `\n${escapeLines(String(err.stack ?? err.message))}` : '';
  return `${head} ${message}${details.join('')}${stack}`;
}

/** Indents all lines after the first, so that none of them looks like a log line of its own. */
function escapeLines(text: string): string {
  const escapeOne = (found: string) =>
    displayText(found) === found ? found : quoteText(found).slice(1, -1);
  return text.replace(/[^\n -~]/gu, escapeOne).replace(/\n(?! )/g, '\n  ');
}

function quote(value: unknown): string {
  return typeof value === 'string' ? quoteText(value) : jsonText(value);
}

function isRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

/** @param suppressed how many such lines about the client were omitted */
export function clientFields({ peerAddress, account, name }: Caller, suppressed: number): object {
  return {
    client: peerAddress,
    user: decodeText(account.name),
    ...(name !== '' && { name: decodeText(name) }),
    ...(suppressed > 0 && { suppressed }),
  };
}

export function hostOf(address: string): string {
  return address.replace(/:[0-9]+$/, '');
}
