import type { ByteString } from '../base/byte-string.ts';
import { NO_BUFFERS, type Sender, type ServerPort, type SessionPort } from '../commands/context.ts';
import { type Account, deletedAccount, UNLIMITED } from '../commands/users/users.ts';
import { NONE, type Reply } from '../resp/reply.ts';

/**
 * Stands in for a session that is on another node, or that may have sent other commands in the
 * meantime. It has the database, protocol and sender of the request. Commands that need more run in
 * the session.
 */
export class RemoteSession implements SessionPort {
  readonly id = 0;
  peerAddress = '';
  readonly localAddress = '';
  readonly connectedAtMs = 0;
  readonly lastActiveAtMs = 0;
  readonly lastCommandName = '';
  db = 0;
  protocol: 2 | 3 = 2;
  authenticated = true;
  name: ByteString = '';
  clientLibraryName: ByteString = '';
  clientLibraryVersion: ByteString = '';
  noEvict = false;
  noTouch = false;
  author: ByteString = '';
  readonly tracking = undefined;
  replyMode: SessionPort['replyMode'] = 'on';
  transaction: SessionPort['transaction'] = undefined;
  readonly watchedKeys: SessionPort['watchedKeys'] = [];
  readonly channels: SessionPort['channels'] = new Set();
  readonly shardChannels: SessionPort['shardChannels'] = new Set();
  readonly patterns: SessionPort['patterns'] = new Set();
  readonly buffers = NO_BUFFERS;
  readonly isWaiting: boolean;
  readonly passwordHash = '';
  account: Account = UNLIMITED;
  readonly #server: ServerPort;

  constructor(server: ServerPort, isWaiting = false) {
    this.#server = server;
    this.isWaiting = isWaiting;
  }

  impersonate(sender: Sender, db: number, protocol: 2 | 3): this {
    this.peerAddress = sender.peerAddress;
    this.name = sender.name;
    this.noTouch = sender.noTouch;
    this.author = sender.author;
    this.account = this.#accountOf(sender);
    this.db = db;
    this.protocol = protocol;
    return this;
  }

  /** `ScriptGate` ensures that this node knows the rules that the client's node knew. */
  #accountOf({ account: { name }, isRestricted }: Sender): Account {
    if (isRestricted === true) return this.#server.users.find(name) ?? deletedAccount(name);
    return name === UNLIMITED.name ? UNLIMITED : { ...UNLIMITED, name };
  }

  executeTransaction(): Reply {
    return NONE;
  }

  watch(): Reply {
    return NONE;
  }

  endWait(): boolean {
    return false;
  }

  deferReply(): (reply: Reply) => void {
    return () => undefined;
  }

  unwatch(): void {}

  push(): void {}

  afterReplies(): void {}

  failLogin(): void {}

  closeAfterReply(): void {}

  destroy(): void {}
}
