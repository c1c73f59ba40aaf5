import type { Words } from '../../../src/client/command-keys.ts';
import type { LinkConnection } from '../../../src/client/connection/connection.ts';
import { replyErrorOf } from '../../../src/client/errors.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { SentRequest, SimSocket, SocketEvents } from '../world/sim-socket.ts';
import { app } from '../world/sim-users.ts';
import type { AppProcess } from './app-process.ts';

export interface SimConnectionOptions {
  readonly process: AppProcess;
  readonly nodeId: number;
  readonly database: number;
  /** The client's name. */
  readonly name: string;
  /** The network lets the TCP handshake through only after this time. */
  readonly handshakeMicros: number;
  readonly openSocket: (events: SocketEvents) => SimSocket;
  readonly onSent: (request: SentRequest) => void;
  /** Called just before the client gets the reply to a command, or the result of its wait. */
  readonly onResult: (command: Words, result: Reply) => void;
  /** Called when it has ended, with the commands that it has carried. */
  readonly onEnd: (commands: readonly Words[], wasHealthy: boolean) => void;
  readonly trace: (line: string) => void;
}

interface Pending {
  readonly words: Words;
  readonly resolve: (reply: Reply) => void;
  readonly reject: (failure: Error) => void;
}

const silentMs = 1_000;
const idleMs = 30_000;

/**
 * Replaces the client's `Connection` and ioredis, on top of a simulated socket. As there, replies
 * arrive through promises, and errors take a few more steps than other replies.
 */
export class SimConnection implements LinkConnection {
  isNeeded = (): boolean => false;
  isOpen = true;
  hasConnected = false;
  readonly isLookingUp = false;
  readonly silentMsMax = silentMs;
  readonly #options: SimConnectionOptions;
  readonly #socket: SimSocket;
  readonly #openedAtMicros: number;
  readonly #pending: Pending[] = [];
  readonly #commands: Words[] = [];
  /** The commands with `ASYNC`, by their ids. */
  readonly #waits = new Map<number, Words>();
  /** The replies that the process hasn't read, which the end of the connection may follow. */
  readonly #inbox: (Reply | 'end')[] = [];
  #isReadScheduled = false;
  #readFromMicros = 0;
  #usedAtMicros = 0;
  #held: Words[] | undefined;

  constructor(options: SimConnectionOptions) {
    this.#options = options;
    this.#openedAtMicros = this.#nowMicros;
    this.#socket = options.openSocket({ ended: () => this.#arrive('end') });
  }

  get nodeId(): number {
    return this.#options.nodeId;
  }

  get isStuck(): boolean {
    return !this.hasConnected && this.#nowMicros - this.#openedAtMicros > silentMs * 1_000;
  }

  async open(): Promise<void> {
    const { process, handshakeMicros, name, database } = this.#options;
    await new Promise<void>((resolve) => process.schedule(handshakeMicros, 'poll', resolve));
    this.hasConnected = this.isOpen;
    const login = [
      ['AUTH', app.name, app.password],
      ['CLIENT', 'SETNAME', name],
      ...(database === 0 ? [] : [['SELECT', database]]),
    ];
    for (const reply of await Promise.all(login.map((words) => this.#send(words)))) {
      if (reply.kind === 'error') throw replyErrorOf(reply.text);
    }
    this.#closeWhenIdle();
  }

  submit(words: Words, onReply: (reply: unknown) => void, onFailure: (failure: unknown) => void) {
    const fail = async (failure: unknown): Promise<void> => {
      for (let step = 0; step < 4; step += 1) await undefined;
      onFailure(failure);
    };
    this.#commands.push(words);
    if (words.at(-2) === 'ASYNC') this.#waits.set(Number(words.at(-1)), words);
    this.#send(words).then((reply) => {
      this.#noteResults(words, reply);
      if (reply.kind === 'error') void fail(replyErrorOf(reply.text));
      else onReply(plainOf(reply));
    }, fail);
  }

  keepAlive(isWanted: boolean): void {
    if (isWanted && this.isOpen) this.#options.process.handles.add(this);
    else this.#options.process.handles.delete(this);
  }

  holdWrites(): () => void {
    this.#held ??= [];
    return () => this.#flush();
  }

  endOutput(): void {
    this.#flush();
    this.#socket.halfClose();
  }

  findSlowStep(): undefined {
    return undefined;
  }

  /** The kernel still delivers the commands that were written. */
  close(reason = new Error('the client closed the connection')): void {
    if (!this.isOpen) return;
    this.#flush();
    this.#socket.closeAfterSending();
    const owesReply = this.#pending.some(({ words }) => words[0] !== 'KPOLL');
    this.#end(reason, !owesReply && this.#nowMicros - this.#usedAtMicros <= silentMs * 1_000);
  }

  /** Holds back the bytes in one or both directions. */
  stall(micros: number, direction: 'requests' | 'replies' | 'both'): void {
    if (direction !== 'replies') this.#socket.delaySending(micros);
    if (direction !== 'requests') this.#readFromMicros = this.#nowMicros + micros;
  }

  /** Resets the connection. The bytes in flight are lost. */
  break(): void {
    this.#socket.close();
    // A frozen process learns of it only later.
    this.#options.onEnd(this.#commands, false);
    if (this.#readFromMicros > this.#nowMicros) this.#inbox.length = 0;
    this.#readFromMicros = 0;
    this.#isReadScheduled = false;
    this.#arrive('end');
  }

  get #nowMicros(): number {
    return this.#options.process.options.scheduler.nowMicros;
  }

  #noteResults(words: Words, reply: Reply): void {
    if (words[0] !== 'KPOLL' || reply.kind !== 'array') return this.#options.onResult(words, reply);
    for (const pair of reply.items) {
      const [id, result] = pair.kind === 'array' ? pair.items : [];
      const wait = id && this.#waits.get(Number(plainOf(id)));
      if (wait && result) this.#options.onResult(wait, result);
    }
  }

  #send(words: Words): Promise<Reply> {
    return new Promise((resolve, reject) => {
      if (!this.isOpen) return reject(new Error('Connection is closed.'));
      this.#pending.push({ words, resolve, reject });
      if (this.#held === undefined) this.#write(words);
      else this.#held.push(words);
    });
  }

  #flush(): void {
    const held = this.#held ?? [];
    this.#held = undefined;
    for (const words of held) this.#write(words);
  }

  #write(words: Words): void {
    this.#options.trace(`sends ${words.join(' ')}`);
    if (this.#socket.hasEnded) return;
    this.#options.onSent(this.#socket.send(words.map(String), (reply) => this.#arrive(reply)));
  }

  #arrive(input: Reply | 'end'): void {
    this.#inbox.push(input);
    if (!this.#isReadScheduled) this.#readLater();
  }

  #readLater(): void {
    this.#isReadScheduled = true;
    this.#options.process.schedule(this.#readFromMicros - this.#nowMicros, 'poll', () => {
      if (this.#readFromMicros > this.#nowMicros) return this.#readLater();
      this.#isReadScheduled = false;
      this.#read();
    });
  }

  /** The end of the input is an event of its own. */
  #read(): void {
    if (!this.isOpen) return;
    if (this.#inbox.indexOf('end') === 0)
      return this.#end(new Error('Connection is closed.'), false);
    for (let [next] = this.#inbox; next !== undefined; [next] = this.#inbox) {
      if (next === 'end') return this.#readLater();
      this.#inbox.shift();
      this.#usedAtMicros = this.#nowMicros;
      this.#pending.shift()?.resolve(next);
    }
  }

  #closeWhenIdle(): void {
    this.#options.process.after(idleMs, () => {
      const isIdle = this.#pending.length === 0;
      const isOld = this.#nowMicros - this.#usedAtMicros >= idleMs * 1_000;
      if (isIdle && isOld && !this.isNeeded()) this.close();
      else if (this.isOpen) this.#closeWhenIdle();
    });
  }

  #end(failure: Error, wasHealthy: boolean): void {
    const { process, trace, onEnd } = this.#options;
    this.isOpen = false;
    this.keepAlive(false);
    trace(`ends: ${failure.message}`);
    onEnd(this.#commands, wasHealthy);
    process.soon('check', () => {
      for (const { reject } of this.#pending.splice(0)) reject(failure);
    });
  }
}

/** Converts a reply as ioredis does in RESP2. */
function plainOf(reply: Reply): unknown {
  switch (reply.kind) {
    case 'array':
      return reply.items.map(plainOf);
    case 'error':
      return Object.assign(new Error(reply.text), { name: 'ReplyError' });
    case 'integer':
      return Number(reply.value);
    case 'simple':
      return reply.text;
    case 'bulk':
      return reply.value;
    default:
      return null;
  }
}
