import fs from 'node:fs';
import { pino } from 'pino';
import type { Users } from '../../src/commands/users/users.ts';
import { Config } from '../../src/config/config.ts';
import { error } from '../../src/resp/reply.ts';
import type { Router } from '../../src/routing/router.ts';
import { createUsers, followUsers, UsersFileWatch } from '../../src/server/users.ts';
import { UsersMemory } from '../../src/server/users-memory.ts';
import type { SmallNode } from '../harness/small-node.ts';

export interface StartingNodeOptions {
  /** The leader of partition 0, whose replica the node follows. */
  readonly leader: SmallNode;
  /** The node's files are `PATH.acl` and `PATH.memory`. */
  readonly path: string;
  readonly requirepass?: string;
}

const log = pino({ level: 'silent' }, { write: () => undefined });
const NO_LEADER = error('CLUSTERDOWN no leader');

/**
 * The users of one process, from its start on, with the product's files. The test delivers each
 * request to the leader. To crash the process, it stops calling it.
 */
export class StartingNode {
  readonly users: Users;
  readonly #leader: SmallNode;
  readonly #watch: UsersFileWatch;
  /** The requests in flight. Each one takes whether its reply is lost. */
  readonly #requests: ((losesReply: boolean) => void)[] = [];
  readonly #retries: (() => void)[] = [];
  readonly #opened: Promise<void>;
  #endWait = (): void => undefined;

  constructor({ leader, path, requirepass = '' }: StartingNodeOptions) {
    const aclfile = fs.existsSync(`${path}.acl`) ? `${path}.acl` : '';
    const users = createUsers(new Config(new Map(Object.entries({ aclfile, requirepass }))));
    const watch = new UsersFileWatch(users, log);
    this.users = users;
    this.#leader = leader;
    this.#watch = watch;
    this.follow();
    const memory = new UsersMemory(`${path}.memory`, users, log);
    const delay = (_ms: number, action: () => void) => {
      this.#endWait = action;
      return () => undefined;
    };
    this.#opened = followUsers(
      { partitions: leader.partitions, router: this.#createRouter() },
      {
        ...leader.services,
        server: Object.create(leader.server, { users: { value: users } }),
        delay,
      },
      { loadsFile: false, watch, memory, log, after: (_ms, action) => this.#retries.push(action) },
    );
  }

  /** Lets the node's wait for the leader time out, so that it accepts clients. */
  async open(): Promise<void> {
    this.#endWait();
    await this.#opened;
  }

  /** Applies the leader's log, and reads the users file again. */
  follow(): void {
    this.users.follow(this.#leader.partition(0).keyspace.committed);
    this.#watch.readNow();
  }

  /** Delivers the next request, and its reply. Returns false if the node has none. */
  step({ losesReply = false } = {}): boolean {
    this.#retries.shift()?.();
    const request = this.#requests.shift();
    request?.(losesReply);
    return request !== undefined;
  }

  async finish(): Promise<void> {
    while (this.step());
    await this.#opened;
  }

  #createRouter(): Router {
    const { router, cluster } = this.#leader;
    const calls: Pick<Router, 'catchUp' | 'askMeta'> = {
      catchUp: (_partition, done) => {
        this.#requests.push((losesReply) => {
          this.follow();
          done(losesReply ? NO_LEADER : undefined);
        });
      },
      askMeta: (args, complete) => {
        this.#requests.push((losesReply) => {
          router.askMeta(args, (reply) => complete(losesReply ? NO_LEADER : reply));
          cluster.settle();
        });
      },
    };
    return Object.assign(Object.create(router), calls);
  }
}
