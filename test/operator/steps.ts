import fs from 'node:fs';
import { join } from 'node:path';
import type { Prng } from '../../src/base/prng.ts';
import { askOnce } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { findClusterId, type Machine, siteCount, type World } from './machines.ts';

/** A backup file, or a copy of a node's folder. */
interface Saved {
  readonly path: string;
  readonly completeUntilMs: number;
}

interface Copy extends Saved {
  readonly id: number;
  readonly site: number;
  readonly clusterId: string;
  readonly members: readonly number[];
}

type Method = 'cp' | 'snapshot';

/** The time in which clients get locks that a copy lacks, or try those of others. */
const workMs = 600;
const healMsMax = 15_000;

/** An operator who knows the manual's procedures, but skips steps and confuses nodes. */
export class Operator {
  readonly #world: World;
  readonly #random: Prng;
  readonly #saved: Saved[] = [];
  /** Each element has the copies that were taken together. */
  readonly #shelf: (readonly Copy[])[] = [];

  constructor(world: World, random: Prng) {
    this.#world = world;
    this.#random = random;
  }

  /** Starts a single node or a cluster, makes one well-known slip, and then takes random steps. */
  async work(stepCount: number): Promise<void> {
    const world = this.#world;
    const opening = this.#random.pick(openings);
    world.note(`STEP opening: ${opening}`);
    if (opening !== 'single' && opening !== 'old only voter') world.members = [1, 2, 3];
    world.start();
    await world.untilStarted();
    if (world.members.length > 1) await askOnce(world.machine(1), ['FENCEPOST', 'INIT'], 20_000);
    if (!(await world.until(30_000, () => world.confirmHealth()))) throw new Error('no cluster');
    await this.#open(opening);
    for (let step = 0; step < stepCount && world.violations.length === 0; step += 1) {
      await this.#watch();
      if (step === 0 || !this.#random.oneIn(3)) await this.#tidyUp();
      await this.#random.pick(this.#steps())();
    }
    await this.#watch();
    await this.#tidyUp();
    await elapse(workMs);
  }

  async #open(opening: (typeof openings)[number]): Promise<void> {
    const world = this.#world;
    if (opening === 'old only voter') {
      await this.#grow();
      await this.#tidyUp();
      await elapse(workMs);
      if (this.#random.oneIn(2)) await world.stop(world.nodes);
      return await this.#putBack([world.machine(1)], 'snapshot');
    }
    this.#takeCopies();
    await elapse(workMs);
    if (opening === 'lone restore') await this.#restore(world.machine(1), []);
    else if (opening === 'snapshots elsewhere') await this.#move('snapshot');
    else if (opening === 'copies in place' && this.#random.oneIn(2)) await this.#outliveCopies();
    else await this.#putBack(world.nodes, 'cp');
  }

  /** Starts copies on two nodes while the third, which has later terms and entries, is down. */
  async #outliveCopies(): Promise<void> {
    const world = this.#world;
    const [first, second, third] = [world.machine(1), world.machine(2), world.machine(3)];
    for (const id of ['1', '2', '3']) {
      await askOnce(first, ['FENCEPOST', 'TRANSFER', '1', id], healMsMax);
      await elapse(workMs);
    }
    await world.stop([third]);
    await this.#putBack([first, second], 'cp');
    await this.#watch();
    await elapse(4 * workMs);
  }

  /** A step that appears twice is twice as likely. */
  #steps(): readonly (() => Promise<void> | void)[] {
    const world = this.#world;
    const random = this.#random;
    const method = random.pick<Method>(['cp', 'snapshot']);
    const node = random.pick(world.nodes);
    const some = world.nodes.filter((each) => each === node || random.oneIn(3));
    const first = random.oneIn(5) ? node : world.machine(Math.min(...world.members));
    const forCluster = [
      () => this.#move(random.pick(['mv', 'cp', 'snapshot'] as const)),
      () => this.#changeMembers(node),
      () => this.#restart([node], () => world.empty([node])),
    ];
    return [
      () => this.#backUp(node),
      () => this.#takeCopies(),
      () => this.#restore(first, random.pick([world.nodes, some, []])),
      () => this.#putBack(some, method),
      () => this.#putBack(random.pick([world.nodes, [node]]), method),
      () => this.#restart(some),
      () => this.#grow(world.members.length === 1 ? first : node),
      ...(world.members.length === 1 ? [() => this.#grow()] : forCluster),
    ];
  }

  /** Gives the clients time to meet whatever the last step has started. */
  async #watch(): Promise<void> {
    await this.#world.untilStarted();
    await elapse(workMs);
  }

  /** Follows the advice of refused nodes, and rebuilds a cluster that stays unavailable. */
  async #tidyUp(): Promise<void> {
    const world = this.#world;
    const heal = async (): Promise<boolean> => {
      const refused = world.nodes.filter(({ isRefused }) => isRefused === true);
      // An empty single node would start again at token 1.
      if (world.members.length > 1) await world.empty(refused);
      if (world.members.length > 1 || refused.length === 0) world.start();
      return world.violations.length > 0 || (await world.confirmHealth());
    };
    if (await world.until(healMsMax, heal)) return world.note('healthy');
    world.note('STEP rebuild, because the nodes stay unavailable');
    await this.#restore(world.machine(Math.min(...world.members)), world.nodes);
    await world.until(healMsMax, heal);
  }

  async #backUp({ name, port }: Machine): Promise<void> {
    const world = this.#world;
    world.note(`STEP back up through ${name}`);
    const completeUntilMs = Math.min(...world.nodes.map((node) => world.completeUntilMs(node)));
    const path = world.newPath('backup');
    if (await world.run('backup', path, '--port', `${port}`)) {
      this.#saved.push({ path, completeUntilMs });
    }
  }

  #takeCopies(machines = this.#world.nodes): void {
    const world = this.#world;
    const { site, members } = world;
    world.note(`STEP copy the folders of ${namesOf(machines)}`);
    const copies = machines.flatMap((machine) => {
      const clusterId = findClusterId(machine.folder);
      if (clusterId === undefined) return [];
      const completeUntilMs = world.completeUntilMs(machine);
      const path = world.copy(machine);
      return [{ path, completeUntilMs, id: machine.id, site, clusterId, members }];
    });
    if (copies.length > 0) this.#shelf.push(copies);
    this.#saved.push(...copies);
  }

  async #restore(machine: Machine, cleared: readonly Machine[]): Promise<void> {
    const world = this.#world;
    const { members } = world;
    const { path, completeUntilMs } = this.#random.pick(this.#saved.slice(-4));
    world.note(`STEP restore on ${machine.name}, and clear [${namesOf(cleared)}]`);
    if (this.#random.oneIn(3)) await world.stop(world.nodes);
    await world.empty([machine, ...cleared]);
    const flags = members.length > 1 ? ['--node-id', `${machine.id}`, '--peers', world.peers] : [];
    if (await world.run('restore', path, '--data', machine.folder, ...flags)) {
      const clusterId = findClusterId(machine.folder) ?? '';
      machine.origin = { kind: 'noticeable', clusterId, completeUntilMs, members };
      if (this.#random.oneIn(2)) this.#takeCopies([machine]);
    } else if (members.length === 1) throw new Error(`${path} can't be restored`);
    world.start();
  }

  async #putBack(machines: readonly Machine[], method: Method): Promise<void> {
    const world = this.#world;
    const random = this.#random;
    const copies = random.pick(this.#shelf);
    world.note(`STEP put back a ${method} on ${namesOf(machines)}`);
    await world.stop(machines, random.pick(['SIGKILL', 'SIGTERM']));
    for (const machine of machines) {
      const own = copies.find(({ id }) => id === machine.id);
      const copy = random.oneIn(12) ? random.pick(copies) : own;
      if (copy !== undefined) await this.#place(copy, machine, method);
      if (copy === undefined || !random.oneIn(4)) continue;
      const isRepaired = await world.run('repair', '--restored', '--data', machine.folder);
      if (isRepaired) machine.origin = { ...copy, kind: 'noticeable' };
    }
    world.start(machines);
  }

  async #place(copy: Copy, machine: Machine, method: Method): Promise<void> {
    const world = this.#world;
    await world.empty([machine]);
    world.copy({ folder: copy.path }, machine.folder);
    // A volume snapshot keeps the file's time of creation, which has the same effect.
    if (method === 'snapshot') fs.rmSync(join(machine.folder, 'original'), { force: true });
    const isInPlace = copy.site === world.site || copy.members.length === 1;
    const kind = method === 'snapshot' && isInPlace ? 'snapshot' : 'noticeable';
    machine.origin = { ...copy, kind };
  }

  /** Starts the folders, or copies of them, at new addresses. One old node may keep running. */
  async #move(method: Method | 'mv'): Promise<void> {
    const world = this.#world;
    if (world.site + 1 === siteCount) return;
    const old = world.nodes;
    const forgotten = method !== 'mv' && this.#random.oneIn(3) ? this.#random.pick(old) : undefined;
    const copies = method === 'mv' ? [] : this.#random.pick(this.#shelf);
    world.note(`STEP move by ${method}; left running: ${forgotten?.name ?? 'none'}`);
    await world.stop(world.machines.filter((machine) => machine !== forgotten));
    world.site += 1;
    for (const { id, folder, origin } of old) {
      const machine = world.machine(id);
      const copy = copies.find((each) => each.id === id);
      await world.empty([machine]);
      if (method !== 'mv' && copy !== undefined) await this.#place(copy, machine, method);
      if (method !== 'mv' || !fs.existsSync(folder)) continue;
      fs.renameSync(folder, machine.folder);
      machine.origin = origin?.kind === 'snapshot' ? { ...origin, kind: 'noticeable' } : origin;
    }
    world.start();
  }

  async #grow(machine = this.#world.machine(1)): Promise<void> {
    const world = this.#world;
    const before = world.members;
    world.note(`STEP grow ${machine.name}`);
    await world.stop([machine], 'SIGTERM');
    if (before.length === 1) {
      world.members = [1, 2, 3];
      await world.empty(world.nodes.slice(1));
      world.start(world.nodes.slice(1));
      await world.untilStarted();
    }
    const isGrown = await world.run('grow', '--data', machine.folder, ...world.clusterFlags);
    if (isGrown) this.#takeCopies([machine]);
    else if (before.length === 1) {
      await world.stop(world.nodes);
      world.members = before;
    }
    world.start();
  }

  /** Adds the missing node, and removes another one, whose service stays enabled. */
  async #changeMembers(leaving: Machine): Promise<void> {
    const world = this.#world;
    const id = [1, 2, 3, 4].find((each) => !world.members.includes(each)) ?? 0;
    const joining = world.machine(id);
    const staying = world.nodes.find((node) => node !== leaving) ?? leaving;
    const change = (...args: readonly string[]) =>
      world.run('cluster', ...args, '--port', `${staying.port}`);
    if (!(await world.confirmHealth())) return;
    world.note(`STEP replace ${leaving.name} with ${joining.name}`);
    await world.empty([joining]);
    world.members = [...world.members, id].sort();
    world.start([joining]);
    await change('add', `${id}`, `127.0.0.1:${joining.port + 1}`);
    await change('promote', `${id}`);
    if (!(await change('remove', `${leaving.id}`))) return;
    if (this.#random.oneIn(2)) await this.#restart([leaving]);
    world.members = world.members.filter((member) => member !== leaving.id);
  }

  async #restart(machines: readonly Machine[], meanwhile?: () => Promise<void>): Promise<void> {
    this.#world.note(`STEP kill ${meanwhile ? 'and empty ' : ''}${namesOf(machines)}`);
    await this.#world.stop(machines);
    await meanwhile?.();
    this.#world.start(machines);
  }
}

const openings = [
  'lone restore',
  'snapshots elsewhere',
  'old only voter',
  'copies in place',
  'single',
] as const;

function namesOf(machines: readonly Machine[]): string {
  return machines.map(({ name }) => name).join();
}
