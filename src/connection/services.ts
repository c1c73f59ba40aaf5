import { limits } from '../base/limits.ts';
import type { CloseReason, Session } from '../commands/connection/session.ts';
import type { CommandObserver, SessionContext } from '../commands/context.ts';
import type { ParserLimits } from '../resp/request-parser.ts';
import type { Router } from '../routing/router.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Dispatcher } from './dispatch.ts';
import type { ReplyLimits } from './replies.ts';
import type { SessionRegistry } from './session-registry.ts';
import type { Subscriptions } from './subscriptions.ts';
import type { FailedLogins, UnauthenticatedSessions } from './unauthenticated.ts';

/** Objects that all connections of a process share. */
export interface ConnectionServices {
  readonly dispatcher: Dispatcher;
  /** Undefined on a port that has no command that needs data. */
  readonly router: Router | undefined;
  readonly registry: SessionRegistry;
  readonly subscriptions: Subscriptions;
  readonly turn: Turn;
  readonly unauthenticated: UnauthenticatedSessions;
  readonly failedLogins: FailedLogins;
  readonly observer: ConnectionObserver;
  readonly limits: ConnectionLimits;
  readonly server: SessionContext['server'];
  readonly commands: SessionContext['commands'];
  /** Returns the wall-clock time in milliseconds since 1970. */
  readonly wallMs: () => number;
  /** Calls `action` after `ms`, unless the returned function is called before. */
  readonly delay: (ms: number, action: () => void) => () => void;
}

/** Receives events from connections, for INFO, the slow log and the server log. */
export interface ConnectionObserver extends CommandObserver {
  sessionOpened(session: Session): void;
  sessionClosed(session: Session, reason: CloseReason): void;
  /** The node closes a connection that it can't set up or serve yet. */
  hungUp(session: Session, reason: string): void;
  /** @param count how many wrong passwords this address has sent recently */
  loginFailed(session: Session, count: number): void;
  bytesReceived(count: number): void;
  bytesSent(count: number): void;
}

/** Limits of one connection. Tests use smaller ones. */
export interface ConnectionLimits extends ReplyLimits {
  readonly queryBytesMax: number;
  readonly readAheadBytesMax: number;
  /** How many connections of the port may still run requests after losing their sockets. */
  readonly lostCountMax: number;
  readonly unauthenticatedOutputBytesMax: number;
  readonly parser: ParserLimits;
  readonly unauthenticatedParser: ParserLimits;
}

const { inlineBytesMax } = limits;

export const connectionLimits: ConnectionLimits = {
  queryBytesMax: limits.queryBytesMax,
  readAheadBytesMax: limits.readAheadBytesMax,
  lostCountMax: Number.POSITIVE_INFINITY,
  unauthenticatedOutputBytesMax: limits.unauthenticatedOutputBytesMax,
  outputBytesMax: limits.outputBytesMax,
  outputPauseBytes: limits.outputPauseBytes,
  /** Enough to keep the log busy during an fsync. More would only queue at the leader. */
  heldReplyCountMax: limits.requestsPerTurnMax,
  parser: {
    argumentCountMax: limits.argumentCountMax,
    argumentBytesMax: limits.argumentBytesMax,
    requestBytesMax: limits.queryBytesMax,
    inlineBytesMax,
    authenticated: true,
  },
  unauthenticatedParser: {
    argumentCountMax: limits.unauthenticatedArgumentCountMax,
    argumentBytesMax: limits.unauthenticatedArgumentBytesMax,
    requestBytesMax: limits.unauthenticatedQueryBytesMax,
    inlineBytesMax,
    authenticated: false,
  },
};
