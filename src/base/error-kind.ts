/*
 * The first word of an error reply is its code, but Redis gives many errors the same one, and so do
 * released versions of Fencepost. These texts are therefore part of the protocol. Only this file
 * reads them, and its test compares them with the server's replies.
 */

/** The first pattern that matches counts. */
const patterns = [
  ['unknown-command', /^ERR unknown command/],
  ['too-many-clients', /^ERR max number of clients/],
  ['time-limit', /^ERR execution took longer than command-time-limit/],
  ['other-lock-mode', /^ERR this owner already holds the lock in another mode/],
  ['recovering', /^TRYAGAIN the server has recovered from data that may be old/],
  ['command-denied', /^NOPERM (this user|User \S+) has no permissions to run /],
  ['access-denied', /^NOPERM .* access /],
] as const;

export type ErrorKind = (typeof patterns)[number][0];

/** Distinguishes error replies that have the same code. */
export function findErrorKind(text: string): ErrorKind | undefined {
  return patterns.find(([, pattern]) => pattern.test(text))?.[0];
}

/** Returns the user that the refusal of a command names. */
export function findDeniedUser(text: string): string | undefined {
  return /^NOPERM User (\S+) has /.exec(text)?.[1];
}
