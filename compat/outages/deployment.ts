import { match, ok, strictEqual } from 'node:assert';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { askOnce } from '../../test/harness/connection.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { runFencepost } from '../../test/harness/run-command.ts';
import { type Balancer, startHaproxy } from '../harness/haproxy.ts';
import { targetArgs } from '../harness/target.ts';
import { Firewall, peerHost } from './firewall.ts';
import type { Mode } from './setups.ts';
import { Witness } from './witness.ts';
import type { Login } from './worker.ts';

/**
 * An empty node knows the users of its file, but not a stored user. The cluster with the stored
 * user also admits clients without a login, so that a refused login could continue as `default`.
 */
export type Access = 'no login' | 'a users file' | 'a stored user';

const app: Login = { user: 'app', password: 'secret' };
const appRules = ['on', `>${app.password}`, '~*', '&*', '+@lock'];
const adminPassword = 'admin-secret';

/** Longer than the guides' timeouts, and than the retries of ioredis and Redisson. */
export const outageMs = 15_000;
/** ioredis reconnects to a Sentinel only once a minute. */
const emptyMs = 65_000;
const stepMsMax = 60_000;

/**
 * A single node that grows into a cluster, and its outages. Each outage proves that it has
 * happened, and returns when all nodes grant locks again. Node 1 is always affected.
 */
export class Deployment {
  readonly login: Login | undefined;
  readonly witness = new Witness(() => this.#group.connect(1));
  readonly #group: NodeGroup;
  readonly #firewall = new Firewall();
  readonly #access: Access;
  readonly #firstRedlockPort: number;
  #balancer: Balancer | undefined;

  private constructor(group: NodeGroup, access: Access, firstRedlockPort: number) {
    this.login = access === 'no login' ? undefined : app;
    this.#group = group;
    this.#access = access;
    this.#firstRedlockPort = firstRedlockPort;
  }

  static async choose(access: Access): Promise<Deployment> {
    const group = await NodeGroup.choose({
      partitionCount: 1,
      args: targetArgs,
      flagsOf: (port) => ['--http-port', String(port)],
      ...(access === 'a users file' && { password: adminPassword }),
    });
    return new Deployment(group, access, await reservePorts(3));
  }

  async startSingleNode(): Promise<void> {
    await writeFile(this.#usersFile(), `user ${app.user} ${appRules.join(' ')}\n`, { mode: 0o600 });
    this.#group.launch(1, this.#ownFlags(1));
    await this.#group.untilServing(1);
    if (this.#access === 'a stored user')
      await this.witness.ask('ACL', 'SETUSER', app.user, ...appRules);
    for (const { peerPort } of this.#group.places.values()) await this.#firewall.relay(peerPort);
    this.#balancer = await startHaproxy(this.#group);
  }

  portsOf(mode: Mode): readonly number[] {
    const group = this.#group;
    if (mode === 'HAProxy') return [this.#balancer?.port ?? 0];
    if (mode === 'Redlock port') return group.ids.map((id) => this.#firstRedlockPort + id - 1);
    return (mode === 'defaults' ? [1] : group.ids).map((id) => group.portOf(id));
  }

  async grow(): Promise<void> {
    const group = this.#group;
    await this.witness.ask('SET', 'before-grow', 'kept');
    await group.end(1, 'SIGTERM');
    await this.#launch(2, 3);
    await this.#expectRefusalFor(2, outageMs / 2);
    await this.#runOnFirstNode('grow', '--cluster-secret-file', group.secretFile);
    await this.#launch(1);
    await this.#untilHealthy();
    strictEqual(await new Witness(() => group.connect(3)).ask('GET', 'before-grow'), 'kept');
  }

  /** All nodes stop, and node 1 returns long before the others. */
  async restartStaggered(): Promise<void> {
    await this.#kill(1, 2, 3);
    await delay(outageMs / 2);
    await this.#launch(1);
    await this.#expectRefusalFor(1, outageMs);
    await this.#launch(2);
    await this.#launch(3);
    await this.#untilHealthy();
  }

  async loseMajority(): Promise<void> {
    await this.#kill(2, 3);
    await this.#expectRefusalFor(1, outageMs);
    await this.#launch(2, 3);
    await this.#untilHealthy();
  }

  /** The new node joins without a restart, which would give its clients a second chance. */
  async replaceWithEmptyNode(): Promise<void> {
    // Sentinel clients follow the new master, and subscribe on every Sentinel. They then keep that
    // master, and only their subscription returns to the empty node.
    const master = (await this.#group.leader()) === 2 ? 3 : 2;
    await eventually(`node ${master} leads`, stepMsMax, async () => {
      await this.#group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', String(master));
      await delay(5_000);
      return (await this.#group.leader()) === master || undefined;
    });
    await this.#kill(1);
    await this.#empty(1);
    this.#firewall.isBlocking = true;
    await this.#launch(1);
    await this.#expectRefusalFor(1, emptyMs);
    await this.#untilGranting(2);
    this.#firewall.isBlocking = false;
    await this.#untilHealthy();
  }

  /** The restored node waits for the empty ones, which have to accept its data. */
  async restore(): Promise<void> {
    const file = join(this.#group.folder, 'backup');
    await this.witness.ask('SET', 'written', 'before the backup');
    const backup = await runFencepost(['backup', file, ...this.#adminFlags()]);
    strictEqual(backup.code, 0, backup.stderr);
    await this.witness.ask('SET', 'written', 'after the backup');
    await this.#kill(1, 2, 3);
    await this.#empty(1, 2, 3);
    await this.#runOnFirstNode('restore', file);
    await this.#launch(1);
    await this.#expectRefusalFor(1, outageMs);
    await this.#launch(2, 3);
    await this.#untilHealthy();
    strictEqual(await this.witness.ask('GET', 'written'), 'before the backup');
    await this.#endRecovery();
  }

  /** Returns the end of each node's log. */
  logs(): string {
    const logOf = (id: number) => this.#group.findProcess(id)?.output.slice(-4_000);
    return this.#group.ids.map((id) => `node ${id}:\n${logOf(id)}`).join('\n');
  }

  async stop(): Promise<void> {
    await this.#balancer?.process.end('SIGKILL');
    await this.#group.stop();
    this.#firewall.close();
  }

  /** The programs' leases last ten minutes, so the recovery period would refuse them that long. */
  async #endRecovery(): Promise<void> {
    await delay(outageMs / 2);
    const lock = ['KLOCK', 'recovered', 'me', '600000'];
    const refused = await runFencepost(['call', ...this.#adminFlags(), ...lock]);
    match(refused.stdout + refused.stderr, /TRYAGAIN/);
    const ended = await runFencepost(['cluster', 'end-recovery', ...this.#adminFlags()]);
    strictEqual(ended.code, 0, ended.stderr);
  }

  async #kill(...ids: readonly number[]): Promise<void> {
    for (const id of ids) {
      ok(this.#group.server(id).isRunning, `node ${id} has crashed`);
      await this.#group.end(id, 'SIGKILL');
    }
  }

  async #empty(...ids: readonly number[]): Promise<void> {
    for (const id of ids) await rm(this.#group.place(id).folder, { recursive: true });
  }

  async #launch(...ids: readonly number[]): Promise<void> {
    const group = this.#group;
    for (const id of ids) {
      const behind = ['--peer-host', peerHost, '--peer-port', String(group.place(id).peerPort)];
      const flags = [...group.foundingFlags(id), ...behind, ...this.#ownFlags(id)];
      group.launch(id, flags);
    }
    for (const id of ids) await this.#untilReplying(id);
  }

  /** Checks at both ends of the time that clients can reach the node, but get no lock from it. */
  async #expectRefusalFor(id: number, durationMs: number): Promise<void> {
    const checks = [0, durationMs].map(async (afterMs) => {
      await delay(afterMs);
      await this.#untilReplying(id);
      ok(!(await this.#grants(id)), `node ${id} accepts writes during its outage`);
    });
    await Promise.all(checks);
  }

  async #untilReplying(id: number): Promise<void> {
    const port = this.#group.portOf(id);
    await eventually(`node ${id} replies`, stepMsMax, () => askOnce({ port }, ['PING'], 5_000));
  }

  async #untilHealthy(): Promise<void> {
    for (const id of this.#group.ids) {
      await this.#untilGranting(id);
      await this.#group.untilServing(id);
    }
    // The next outage needs three voters.
    await eventually('the status is ok', 2 * stepMsMax, async () => {
      const { code } = await runFencepost(['cluster', 'status', '--wait', ...this.#adminFlags()]);
      return code === 0 || undefined;
    });
  }

  async #untilGranting(id: number): Promise<void> {
    const look = async () => (await this.#grants(id)) || (await delay(500, undefined));
    await eventually(`node ${id} accepts writes`, stepMsMax, look);
  }

  async #grants(id: number): Promise<boolean> {
    return (await askOnce(this.#group.place(id), ['SET', 'probe', 'me'], 10_000)) === 'OK';
  }

  #ownFlags(id: number): readonly string[] {
    const users = this.#access === 'a users file' ? ['--aclfile', this.#usersFile()] : [];
    return ['--redlock-port', String(this.portsOf('Redlock port')[id - 1]), ...users];
  }

  async #runOnFirstNode(...args: readonly string[]): Promise<void> {
    const { folder } = this.#group.place(1);
    const flags = ['--data', folder, '--node-id', '1', '--peers', this.#group.peers()];
    const { code, stderr } = await runFencepost([...args, ...flags]);
    strictEqual(code, 0, stderr);
  }

  #adminFlags(): readonly string[] {
    const { port, password } = this.#group.place(1);
    return ['--url', `redis://${password === undefined ? '' : `:${password}@`}127.0.0.1:${port}`];
  }

  #usersFile(): string {
    return join(this.#group.folder, 'users.acl');
  }
}
