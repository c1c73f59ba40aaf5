import { type Logger, pino } from 'pino';

interface LogOptions {
  /** `debug`, `info`, `warn`, `error` or `silent`. */
  readonly level: string;
  readonly format: string;
  /** Writes one complete line. */
  readonly write: (line: string) => void;
}

/**
 * Creates the process-wide logger. It writes each line either as readable text, with the time, the
 * level, the message and its details, or as a JSON object.
 */
export function createLogger({ level, format, write }: LogOptions): Logger {
  const destination = {
    write: format === 'json' ? write : (line: string) => write(formatText(line)),
  };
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

/** Fields that `formatText` shows without a name. */
const unnamedFields = new Set(['time', 'level', 'msg', 'err']);

/**
 * Converts a JSON line from pino to text, such as `2026-01-31T12:00:00.000Z info  ready port=7379`.
 */
function formatText(line: string): string {
  const fields: unknown = JSON.parse(line);
  if (!isRecord(fields)) return line;
  const head = `${new Date(Number(fields.time)).toISOString()} ${String(fields.level).padEnd(5)}`;
  const details = Object.entries(fields)
    .filter(([name]) => !unnamedFields.has(name))
    .map(([name, value]) => ` ${name}=${quote(value)}`);
  const stack = isRecord(fields.err) ? `\n${fields.err.stack ?? fields.err.message}` : '';
  return `${head} ${fields.msg ?? ''}${details.join('')}${stack}\n`;
}

/** JSON allows these characters in strings, but terminals interpret them. */
const controls = /[\u007f-\u009f\u2028\u2029]/g;

function quote(value: unknown): string {
  const escaped = (each: string) => `\\u${each.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(value).replace(controls, escaped);
}

function isRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}
