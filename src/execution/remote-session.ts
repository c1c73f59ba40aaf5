import { NO_CONNECTION, Session } from '../commands/connection/session.ts';
import type { Sender, ServerPort } from '../commands/context.ts';
import { type Account, deletedAccount, UNLIMITED } from '../commands/users/users.ts';

/**
 * Stands in for a session that is on another node, or that may have sent other commands in the
 * meantime. It has the database, protocol and sender of the request. Commands that need more run in
 * the session.
 */
export class RemoteSession extends Session {
  readonly #server: ServerPort;

  constructor(server: ServerPort, isWaiting = false) {
    super({ ...NO_CONNECTION, isWaiting });
    this.#server = server;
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
}
