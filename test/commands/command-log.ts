import type { ByteString } from '../../src/base/byte-string.ts';
import type { Command } from '../../src/commands/command.ts';
import type { Caller, CommandObserver } from '../../src/commands/context.ts';
import type { KeyspaceCaller } from '../../src/keyspace/lease.ts';
import type { ErrorReply, Reply } from '../../src/resp/reply.ts';
import { Monitors } from '../../src/server/monitors.ts';
import { noDeliveries } from '../scheduler/turn-clock.ts';

/**
 * Records one line per command: `get` if it succeeded, `get: ERR …` if it failed, and `get refused:
 * ERR …` if it was rejected before it ran.
 */
export class CommandLog implements CommandObserver {
  readonly monitors = new Monitors({ wallMicros: () => 0, deliveries: noDeliveries });
  readonly lines: string[] = [];
  readonly senders: KeyspaceCaller[] = [];
  /** How far the clock advances each time it is read. */
  stepMicros = 0;
  #nowMicros = 0;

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

  commandMissing(): void {}

  rolledBack(): void {}

  redlockDetected(key: ByteString, problem: string): void {
    this.lines.push(`redlock: ${key} ${problem}`);
  }

  commandRefused(command: Command | undefined, { text }: ErrorReply): void {
    this.lines.push(`${command?.name} refused: ${text}`);
  }
}
