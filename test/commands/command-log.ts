import type { ByteString } from '../../src/base/byte-string.ts';
import type { Command } from '../../src/commands/command.ts';
import type { Session } from '../../src/commands/connection/session.ts';
import type { Caller } from '../../src/commands/context.ts';
import type { KeyspaceCaller } from '../../src/keyspace/lease.ts';
import type { DoctorEvent } from '../../src/policies/doctor/finding.ts';
import type { ErrorReply, Reply } from '../../src/resp/reply.ts';
import { Monitors } from '../../src/server/monitors.ts';
import type { SessionObserver } from '../../src/telemetry/process-observer.ts';
import { noDeliveries } from '../scheduler/turn-clock.ts';

/**
 * Records one line per command: `get` if it succeeded, `get: ERR …` if it failed, and `get refused:
 * ERR …` if it was rejected before it ran.
 */
export class CommandLog implements SessionObserver {
  readonly monitors: Monitors;
  /** What has happened to connections. */
  readonly doctorEvents: DoctorEvent[] = [];
  readonly events: string[] = [];
  readonly lines: string[] = [];
  readonly senders: KeyspaceCaller[] = [];
  /** How far the clock advances each time it is read. */
  stepMicros = 0;
  #nowMicros = 0;

  constructor(deliveries = noDeliveries, wallMicros = (): number => 0) {
    this.monitors = new Monitors({ wallMicros, deliveries });
  }

  micros(): number {
    this.#nowMicros += this.stepMicros;
    return this.#nowMicros;
  }

  commandDone(
    caller: Caller,
    { name }: Command,
    _args: readonly ByteString[],
    _micros: number,
    reply: Reply,
  ): void {
    const { peerAddress, name: clientName, noTouch, author } = caller;
    const account = { name: caller.account.name };
    this.senders.push({ peerAddress, name: clientName, account, noTouch, author });
    const failure = reply.kind === 'error' && reply.isCounted !== true ? `: ${reply.text}` : '';
    this.lines.push(`${name}${failure}`);
  }

  partitionDone(_caller: Caller, { name }: Command): void {
    this.lines.push(`part of ${name}`);
  }

  commandReplaced(name: ByteString): void {
    this.lines.push(name);
  }

  sessionOpened({ id }: Session): void {
    this.events.push(`opened ${id}`);
  }

  sessionClosed({ id }: Session, reason: string): void {
    this.events.push(`closed ${id}: ${reason}`);
  }

  connectionRefused(_peerAddress: string, reason: string): void {
    this.events.push(`refused: ${reason}`);
  }

  handshakeFailed(address: string, reason: string): void {
    this.events.push(`handshake of ${address}: ${reason}`);
  }

  hungUp(_session: Session, reason: string): void {
    this.events.push(`hung up: ${reason}`);
  }

  loginFailed(_session: Session, count: number): void {
    this.events.push(`wrong password ${count}`);
  }

  messageDropped(): void {
    this.events.push('dropped a message');
  }

  errorReturned(): void {}
  httpBusy(): void {}
  rolledBack(): void {}
  bytesReceived(): void {}
  bytesSent(): void {}
  scriptLogged(): void {}

  doctorEvent(event: DoctorEvent): void {
    this.doctorEvents.push(event);
  }

  commandRefused(command: Command | undefined, { text }: ErrorReply): void {
    this.lines.push(`${command?.name} refused: ${text}`);
  }
}
