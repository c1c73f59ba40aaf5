import { expect, vi } from 'vitest';
import { type Client, plainReply, shownReply } from '../../harness/small-client.ts';
import { SmallCluster, type SmallClusterOptions } from '../../harness/small-cluster.ts';

export const RELEASE =
  "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";

export const EXTEND =
  "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('pexpire',KEYS[1],ARGV[2]) end";

export const RANDOM_A = '7d444840-9dc0-11d1-b245-5ffdce74fad2';
export const RANDOM_B = 'c9bf9e57-1685-4c89-bafb-ff5af830be8a';

export type ShownGroup = Readonly<Record<string, string | number>>;

/** A cluster with the clients `billing`, `mailer` and `cron`, each on its own host. */
export class Clinic {
  readonly cluster: SmallCluster;
  readonly billing: Patient;
  readonly mailer: Patient;
  readonly cron: Patient;

  constructor(options: SmallClusterOptions & { readonly guard?: string } = {}) {
    const settings = options.guard === undefined ? {} : { 'guard-locks': options.guard };
    this.cluster = new SmallCluster({ nodeCount: 1, settings, ...options }).lead(1);
    this.billing = this.open('billing', '10.0.0.7');
    this.mailer = this.open('mailer', '10.0.0.9');
    this.cron = this.open('cron', '10.0.0.5');
  }

  /** Connects to the last node, which is a follower in a cluster. */
  open(name = '', host = '10.0.0.1', nodeId = this.cluster.ids.length): Patient {
    const client = this.cluster.node(nodeId).open(host);
    if (name !== '') client.ask('CLIENT', 'SETNAME', name);
    return new Patient(client);
  }

  /** Advances the wall clocks too, from which the doctor takes the times of connections. */
  wait(ms: number): this {
    for (let leftMs = ms; leftMs > 0; leftMs -= 1_000) {
      const stepMs = Math.min(leftMs, 1_000);
      for (const node of this.cluster.nodes) node.wallMs += stepMs;
      this.cluster.run(stepMs);
    }
    return this;
  }

  /** Lets a lease of `billing` expire, and then grants the lock to `mailer`. */
  handOver(key = 'k', owners: readonly [string, string] = ['a', 'b']): this {
    this.billing.say(`SET ${key} ${owners[0]} NX PX 1000`);
    this.wait(1_500);
    this.mailer.say(`SET ${key} ${owners[1]} NX PX 30000`);
    return this;
  }

  groups(patient = this.open()): readonly ShownGroup[] {
    return Reflect.get(Object(patient.say('KDOCTOR')), 'findings');
  }

  /** Returns the kind, client and count of each group, and `!` if it is serious. */
  summary(patient?: Patient): readonly string[] {
    return this.groups(patient).map(({ kind, count, serious, ...group }) =>
      [kind, group['client-name'], count, serious ? '!' : ''].filter(Boolean).join(' '),
    );
  }

  get messages(): readonly unknown[] {
    return this.groups().map(({ message }) => message);
  }
}

export class Patient {
  readonly client: Client;

  constructor(client: Client) {
    this.client = client;
  }

  say(line: string): unknown {
    return shownReply(this.client.ask(...line.split(' ')));
  }

  eval(script: string, line: string): unknown {
    return shownReply(this.client.ask('EVAL', script, '1', ...line.split(' ')));
  }

  /** Sends a command that its node reads at once, but runs only after `meanwhile`. */
  queue(args: readonly string[], meanwhile: () => void): unknown {
    const { connection, node } = this.client;
    const work = vi.spyOn(connection, 'work').mockReturnValue();
    const answer = this.client.run(...args);
    meanwhile();
    expect(answer.isDone, 'the command has run early').toBe(false);
    work.mockRestore();
    node.turn.offer(connection);
    node.cluster.settle();
    return plainReply(answer);
  }

  exec(...lines: readonly string[]): unknown {
    return shownReply(this.client.exec(...lines));
  }
}
