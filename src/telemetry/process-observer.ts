import { performance } from 'node:perf_hooks';
import type { Logger } from 'pino';
import type { ByteString } from '../base/byte-string.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import { decodeText } from '../base/lossless-text.ts';
import { timing } from '../base/timing.ts';
import type { Command } from '../commands/command.ts';
import type { CloseReason } from '../commands/connection/session.ts';
import {
  type Caller,
  type FailedCall,
  findRollbackLimit,
  type MonitorsPort,
  type SessionPort,
} from '../commands/context.ts';
import type { ConnectionObserver } from '../connection/services.ts';
import type { DoctorEvent } from '../policies/doctor/finding.ts';
import type { ErrorReply, Reply } from '../resp/reply.ts';
import { DoctorLog } from './doctor-log.ts';
import { type Statistics, sampleMs } from './info.ts';
import { clientFields, hostOf, shortened, shownBytesMax } from './logging.ts';
import { type BusyHttpRequest, RefusalLog } from './refusal-log.ts';
import type { Slowlog } from './slowlog.ts';

/** Records events in the statistics, the slow log and the server log. */
export class ProcessObserver implements SessionObserver {
  readonly monitors: MonitorsPort;
  readonly #statistics: Statistics;
  readonly #slowlog: Slowlog;
  readonly #log: Logger;
  readonly #limiter: LineLimiter;
  /**
   * A separate limiter, so that refused connections can't suppress lines about administrative
   * commands.
   */
  readonly #administrationLimiter: LineLimiter;
  /** A separate limiter, so that scripts can't suppress other log lines. */
  readonly #scriptLimiter: LineLimiter;
  readonly #doctorLog: DoctorLog;
  readonly #refusalLog: RefusalLog;
  #sampledAtMs = Number.POSITIVE_INFINITY;
  /** The command that took longest since the last sample. */
  #longest: LongCommand | undefined;

  constructor(options: {
    readonly statistics: Statistics;
    readonly slowlog: Slowlog;
    readonly log: Logger;
    readonly monitors: MonitorsPort;
    /** A monotonic clock. Tests replace it. */
    readonly monotonicMs?: () => number;
  }) {
    this.#statistics = options.statistics;
    this.#slowlog = options.slowlog;
    this.#log = options.log;
    this.monitors = options.monitors;
    const monotonicMs = options.monotonicMs ?? (() => performance.now());
    this.#limiter = new LineLimiter(monotonicMs);
    this.#administrationLimiter = new LineLimiter(monotonicMs);
    this.#scriptLimiter = new LineLimiter(monotonicMs);
    this.#doctorLog = new DoctorLog(options.log, monotonicMs);
    this.#refusalLog = new RefusalLog(options.statistics, options.log, monotonicMs);
  }

  sessionOpened({ id, peerAddress, isInternal }: SessionPort): void {
    if (!isInternal) this.#statistics.countConnection();
    this.#log.debug({ client: peerAddress, id }, 'accepted a connection');
  }

  sessionClosed({ id, peerAddress }: SessionPort, reason: CloseReason): void {
    if (reason === 'evicted because all clients together exceed maxmemory-clients') {
      this.#statistics.evictedConnectionCount += 1;
    }
    const message = `closed a connection: ${reason}`;
    if (suspicious.has(reason)) this.#warn(peerAddress, message);
    else this.#log.debug({ client: peerAddress, id }, message);
  }

  hungUp({ peerAddress }: SessionPort, reason: string): void {
    const message =
      'closed a connection that this node cannot serve yet, so that its client retries';
    this.#warn(peerAddress, message, { reason });
  }

  connectionRefused(peerAddress: string, reason: RefusalReason): void {
    this.#statistics.countRefusedConnection();
    this.#warn(peerAddress, `refused a connection: ${refusals[reason]}`);
  }

  handshakeFailed(peerAddress: string, reason: string): void {
    this.#statistics.countRefusedConnection();
    this.#warn(peerAddress, `TLS handshake failed: ${reason}`);
  }

  /** Logs the message that a script passed to `redis.log`. */
  scriptLogged(level: 'debug' | 'info' | 'warn', message: string): void {
    if (!this.#log.isLevelEnabled(level)) return;
    const suppressed = this.#scriptLimiter.admit('script', message);
    if (suppressed === undefined) return;
    // Without the source, a script could write lines that look like the server's own.
    this.#log[level]({ source: 'script', ...(suppressed > 0 && { suppressed }) }, message);
  }

  messageDropped(): void {
    const reason = 'too many others wait for delivery to subscribers';
    this.#warn('', `dropped a published message: ${reason}; closing its subscribers`);
  }

  /** Logs only the 1st, 10th, 100th… failure, so that a brute-force attack can't flood the log. */
  loginFailed({ peerAddress }: SessionPort, count: number): void {
    if (!Number.isInteger(Math.log10(count))) return;
    this.#log.warn({ client: peerAddress, count }, 'login failed: wrong password');
  }

  bytesReceived(count: number): void {
    this.#statistics.inputBytes += count;
  }

  bytesSent(count: number): void {
    this.#statistics.outputBytes += count;
  }

  micros(): number {
    return performance.now() * 1000;
  }

  commandDone(
    caller: Caller,
    command: Command,
    args: readonly ByteString[],
    micros: number,
    reply: Reply,
  ): void {
    const failure = reply.kind === 'error' ? reply : undefined;
    this.#statistics.countCommand(command.name, micros, failure);
    this.#noteTime(caller, command, args, micros);
    if (administrative.has(command.name) && failure === undefined) this.#logCommand(caller, args);
  }

  partitionDone(
    caller: Caller,
    command: Command,
    args: readonly ByteString[],
    micros: number,
  ): void {
    this.#statistics.addTime(command.name, micros);
    this.#noteTime(caller, command, args, micros);
  }

  commandReplaced(name: ByteString): void {
    this.#statistics.countCommand(name, 0);
  }

  commandRefused(command: Command | undefined, { text }: ErrorReply): void {
    this.#statistics.countRejected(command?.name, text);
  }

  doctorEvent(event: DoctorEvent): void {
    this.#statistics.countDoctorEvent(event);
    this.#doctorLog.write(event);
  }

  errorReturned(reply: ErrorReply, call: FailedCall): void {
    this.#refusalLog.noteError(reply, call);
  }

  httpBusy(request: BusyHttpRequest): void {
    this.#refusalLog.noteBusyHttp(request);
  }

  rolledBack(refusal: ErrorReply): void {
    const limit = findRollbackLimit(refusal);
    if (limit !== undefined) this.#statistics.countRollback(limit);
  }

  /** Updates the rates. Warns if the event loop was blocked since the last sample. */
  sample(monotonicMs: number): void {
    const blockedMs = Math.round(monotonicMs - this.#sampledAtMs - sampleMs);
    if (blockedMs > blockedMsMax) this.#warnOfBlockedLoop(blockedMs);
    this.#sampledAtMs = monotonicMs;
    this.#longest = undefined;
    this.#statistics.sample(monotonicMs);
  }

  #noteTime(caller: Caller, command: Command, args: readonly ByteString[], micros: number): void {
    this.#slowlog.note(caller, command, args, micros);
    if (micros <= (this.#longest?.micros ?? longMicrosMin)) return;
    // The commands of a transaction are reported individually.
    if (command.name === 'exec') return;
    const { peerAddress, name } = caller;
    this.#longest = { name: command.name, micros, peerAddress, clientName: name };
  }

  #warnOfBlockedLoop(blockedMs: number): void {
    const commandMs = Math.round((this.#longest?.micros ?? 0) / 1000);
    if (this.#longest === undefined || commandMs < blockedMs / 2) {
      const message =
        'the event loop was blocked, but not by a command: the process was paused, ' +
        'or the machine is overloaded';
      return this.#warn('', message, { blockedMs });
    }
    const { name, peerAddress, clientName } = this.#longest;
    const details = { clientName: decodeText(clientName), blockedMs, commandMs };
    this.#warn(peerAddress, `${name.toUpperCase()} blocked the event loop`, details);
  }

  #logCommand(caller: Caller, args: readonly ByteString[]): void {
    const { peerAddress, account, name } = caller;
    const command = shownCommand(args);
    const user = decodeText(account.name);
    const source = `${user}@${hostOf(peerAddress)} ${name}`;
    const suppressed = this.#administrationLimiter.admit(source, command);
    if (suppressed === undefined) return;
    const client = clientFields(caller, suppressed);
    this.#log.info({ command, ...client }, 'a client ran an administrative command');
  }

  /** Limits log lines per host, because each connection of a client has its own port. */
  #warn(client: string, message: string, details: object = {}): void {
    const suppressed = this.#limiter.admit(hostOf(client), message);
    if (suppressed === undefined) return;
    const about = client === '' ? details : { client, ...details };
    this.#log.warn({ ...about, ...(suppressed > 0 && { suppressed }) }, message);
  }
}

/** Reasons for closing a connection that are logged as warnings. */
const suspicious = new Set<CloseReason>([
  'the client sent HTTP, not the Redis protocol',
  'the client sent TLS, not the Redis protocol',
  'query buffer limit exceeded',
  'too many requests before authentication',
  'output buffer limit exceeded',
  'evicted because all clients together exceed maxmemory-clients',
  'could not extend a lock in time',
  'lost a lock with SESSION',
  'the holder of a lock with HEARTBEAT has sent nothing for its time to live',
]);

/** Commands that affect all clients or the cluster. The log records which client ran them. */
const administrative = new Set([
  'acl|deluser',
  'acl|load',
  'acl|setuser',
  'config|set',
  'fencepost|add',
  'fencepost|backup',
  'fencepost|promote',
  'fencepost|remove',
  'fencepost|transfer',
  'flushall',
  'flushdb',
  'kforce',
  'shutdown',
]);

const refusals = {
  maxclients: 'maxclients is reached; raise it to accept more clients',
  'open files': "the limit of open files allows no more clients; raise 'ulimit -n' or LimitNOFILE",
  'no certificate': 'it has no valid client certificate, which tls-auth-clients requires',
  'protected mode': 'protected mode allows only local clients until requirepass is set',
} as const;

type RefusalReason = keyof typeof refusals;

/** Returns the command as it was sent, with passwords masked. */
function shownCommand(args: readonly ByteString[]): string {
  // The rules of a user contain passwords.
  const isAcl = /^acl$/i.test(args[0] ?? '');
  const shown = (isAcl ? args.slice(0, 3) : args).map((arg, at) =>
    /^requirepass$/i.test(args[at - 1] ?? '') ? '***' : arg,
  );
  return shortened(shown.slice(0, shownBytesMax).map(asWord).join(' '));
}

/** Quotes an argument whose ends wouldn't be clear. The logger escapes the other bytes. */
function asWord(arg: ByteString): ByteString {
  const start = arg.slice(0, shownBytesMax + 1);
  return /^$|^"| /.test(start) ? `"${start.replace(/["\\]/g, '\\$&')}"` : start;
}

interface LongCommand {
  readonly name: ByteString;
  readonly micros: number;
  readonly peerAddress: string;
  readonly clientName: ByteString;
}

/** The shortest election timeout: a leader that is blocked for longer may be replaced. */
const blockedMsMax = timing.electionTimeoutTicks * timing.tickMs;

/** A shorter command can't have blocked the event loop long enough for a warning. */
const longMicrosMin = 10_000;

/** Receives events from ports and their connections. */
export interface SessionObserver extends ConnectionObserver {
  /** Called when a connection is rejected before a session is created. */
  connectionRefused(peerAddress: string, reason: RefusalReason): void;
  /** Called when a client on the TLS port could not establish a TLS connection. */
  handshakeFailed(peerAddress: string, reason: string): void;
  /** Called when the HTTP port has no room for a request. */
  httpBusy(request: BusyHttpRequest): void;
}
