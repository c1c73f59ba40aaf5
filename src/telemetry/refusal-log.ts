import { createHash } from 'node:crypto';
import type { Logger } from 'pino';
import type { ByteString } from '../base/byte-string.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import { decodeText } from '../base/lossless-text.ts';
import type { CommandTable } from '../commands/command.ts';
import { type FailedCall, findRollbackLimit } from '../commands/context.ts';
import { findMissingName, probes, startsWithKey } from '../commands/redis-names.ts';
import type { ErrorReply } from '../resp/reply.ts';
import type { Statistics } from './info.ts';
import { clientFields, hostOf, shortened } from './logging.ts';

/**
 * Counts and logs the errors that Redis wouldn't have returned. Frameworks turn an error into
 * `false`, which looks like a held lock, so the log may be its only trace. A line shows no argument
 * except for one key, because the others may be secrets.
 */
export class RefusalLog {
  readonly #statistics: Statistics;
  readonly #log: Logger;
  readonly #limiter: LineLimiter;

  constructor(statistics: Statistics, log: Logger, monotonicMs: () => number) {
    this.#statistics = statistics;
    this.#log = log;
    this.#limiter = new LineLimiter(monotonicMs);
  }

  /** Ignores the errors that Redis returns too, except for denied writes and scripts. */
  noteError(reply: ErrorReply, call: FailedCall): void {
    if (reply.denied !== undefined) return this.#noteDenial(reply, call);
    const { caller, commands, args } = call;
    const missing = findMissingName(commands, args);
    const reason = missing === undefined ? reply.reason : 'missing_command';
    if (reason === undefined) return;
    const isProbe = missing !== undefined && probes.has(missing) && call.script === undefined;
    if (!isProbe) this.#statistics.countRefusal(reason);
    if (!isProbe && missing !== undefined) this.#statistics.countMissing(missing);
    const level = isProbe ? 'debug' : 'warn';
    if (!this.#log.isLevelEnabled(level)) return;
    const name = missing ?? commands.find(args)?.name;
    const suppressed = this.#limiter.admit(hostOf(caller.peerAddress), `${reason} ${name}`);
    if (suppressed === undefined) return;
    const key = missing !== undefined && startsWithKey(missing) ? args[1] : findKey(call);
    const fields = {
      reason,
      command: name?.toUpperCase().replace('|', ' '),
      key: key && shortened(key),
      ...clientFields(caller, suppressed),
      script: findSha1(call.script ?? args),
      limit: findRollbackLimit(reply),
      // The error for an unknown command quotes its arguments.
      error: missing === undefined ? decodeText(reply.text) : undefined,
    };
    this.#log[level](fields, missing === undefined ? REFUSED : MISSING);
  }

  /** Reports a request that the HTTP port has no room for. It never becomes a command. */
  noteBusyHttp({ client, path, error }: BusyHttpRequest): void {
    const reason = 'count';
    this.#statistics.countRefusal(reason);
    const suppressed = this.#limiter.admit(hostOf(client), 'http');
    if (suppressed === undefined) return;
    const fields = { reason, path: shortened(path), client, error };
    this.#log.warn({ ...fields, ...(suppressed > 0 && { suppressed }) }, REFUSED);
  }

  /** A denial doesn't count as a refusal, because the operator's own rules have caused it. */
  #noteDenial({ text, denied }: ErrorReply, call: FailedCall): void {
    const { caller, commands, args } = call;
    const name = commands.find(args)?.name;
    const subject = `${hostOf(caller.peerAddress)} ${caller.account.name}`;
    const suppressed = this.#limiter.admit(subject, `denied ${name}`);
    if (suppressed === undefined) return;
    const key = denied?.key ?? findKey(call);
    const fields = {
      command: name?.toUpperCase().replace('|', ' '),
      key: key && shortened(key),
      channel: denied?.channel && shortened(denied.channel),
      ...clientFields(caller, suppressed),
      script: findSha1(call.script ?? args),
      error: decodeText(text),
    };
    this.#log.warn(fields, DENIED);
  }
}

export interface BusyHttpRequest {
  readonly client: string;
  readonly path: string;
  readonly error: string;
}

const REFUSED =
  "refused a command; the client's library may hide the error " +
  '(docs/operate/monitor.md#refused-commands)';

const DENIED =
  "denied a command; check the user's ACL rules (docs/operate/monitor.md#denied-commands)";

const MISSING =
  'refused a Redis command that Fencepost lacks (docs/use/migrate.md#missing-commands)';

/** Returns the first key of the command, or else of its script or transaction. */
function findKey({ commands, args, script = [], queue = [] }: FailedCall): ByteString | undefined {
  return [args, script, ...queue.map((queued) => queued.args)]
    .map((each) => findFirstKey(commands, each))
    .find((key) => key !== undefined);
}

/** Unlike `keysOf`, accepts incomplete arguments. */
function findFirstKey(commands: CommandTable, args: readonly ByteString[]): ByteString | undefined {
  const { first = 0, countAt } = commands.find(args)?.keys ?? {};
  if (first > 0) return args[first];
  return countAt !== undefined && Number(args[countAt]) > 0 ? args[countAt + 1] : undefined;
}

/** Returns the SHA-1 of the script that a request runs. */
function findSha1([command = '', script = '']: readonly ByteString[]): string | undefined {
  if (script === '' || !/^eval/i.test(command)) return undefined;
  if (/^evalsha/i.test(command)) return /^[0-9a-f]{40}$/.exec(script.toLowerCase())?.[0];
  return createHash('sha1').update(script, 'latin1').digest('hex');
}
