export type LogLevel = 'debug' | 'info' | 'warn';

/** Writes a line to the server log. The default level is `info`. */
export type Log = (message: string, details: object, level?: LogLevel) => void;
