import fs from 'node:fs';
import { join } from 'node:path';
import { askOnce } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { type Prng, shuffled } from '../harness/prng.ts';
import { restoreChangedFiles } from './changed-files.ts';
import { type AccidentKind, accidentKinds, clockFaultKinds } from './faults.ts';
import { findClusterId, type Machine, markAgeMsMax, siteCount, type World } from './machines.ts';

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
  readonly takenAtMs: number;
  readonly wasRunning: boolean;
}

/** A `snapshot` rolls the whole machine back, and a `volume snapshot` only the data folder. */
type Method = 'cp' | 'snapshot' | 'volume snapshot' | 'rsync' | 'rsync --inplace';

const syncMethods = ['rsync', 'rsync --inplace'] as const;

/** The well-known slips that a server must notice. */
const slips = [
  'lone restore',
  'snapshots elsewhere',
  'old only voter',
  'copies in place',
  'copy and lagging node',
  'changed files',
  'abandoned move',
  'volume snapshots',
] as const;

/** No server can notice these, so they happen only with clock-based tokens. */
const accidents = [...accidentKinds, 'snapshots in place'] as const;

type Accident = (typeof accidents)[number];

export const openings = [...slips, ...accidents] as const;

export type Opening = (typeof openings)[number];

/** These also happen to a single server. */
const inPlaceOpenings: readonly Opening[] = [
  'copies in place',
  'changed files',
  'volume snapshots',
  ...accidents,
];

/** The time in which clients get locks that a copy lacks, or try those of others. */
const workMs = 600;
/** A copy's vote counts only after this time without a leader. */
const copyPatienceMs = 10_000;
const healMsMax = 15_000 + copyPatienceMs;
/** `rsync` compares whole seconds, so it may skip a file written this soon after a copy. */
const sameSecondMs = 1_050;
const hourMs = 3_600_000;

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
  async work(stepCount: number, chosen: Opening | undefined): Promise<void> {
    const world = this.#world;
    const drawn = this.#random.pick(world.hasClockTokens ? openings : slips);
    const opening = chosen ?? drawn;
    const mayBeSingle = inPlaceOpenings.includes(opening);
    const isSingle = opening === 'old only voter' || (mayBeSingle && this.#random.oneIn(2));
    world.note(`STEP opening: ${opening}, ${isSingle ? 'one node' : 'three nodes'}`);
    if (!isSingle) world.members = [1, 2, 3];
    await this.#createCluster();
    if (!(await world.until(30_000, () => world.confirmHealth()))) throw new Error('no cluster');
    await this.#changeClocks();
    await this.#open(opening);
    for (let step = 0; step < stepCount && world.violations.length === 0; step += 1) {
      await this.#watch();
      if (step === 0 || !this.#random.oneIn(3)) await this.#tidyUp();
      await this.#changeClocks();
      await this.#random.pick(this.#steps())();
    }
    await this.#watch();
    await this.#tidyUp();
    await elapse(workMs);
  }

  async #createCluster(startsOver = false): Promise<void> {
    const world = this.#world;
    const first = world.machine(Math.min(...world.members));
    const isSingle = world.members.length === 1;
    if (startsOver && isSingle) await world.run('repair', '--start-over', '--data', first.folder);
    world.start();
    await world.untilStarted();
    const init = ['FENCEPOST', 'INIT', ...(startsOver ? ['START-OVER'] : [])];
    if (!isSingle) await askOnce(first, init, 20_000);
  }

  async #open(opening: Opening): Promise<void> {
    const world = this.#world;
    if (opening === 'changed files') return await this.#syncBack();
    if (opening === 'volume snapshots') return await this.#rollBackVolumes();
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
    else if (opening === 'abandoned move') await this.#abandonMove();
    else if (opening === 'copy and lagging node') await this.#lagBesideCopy();
    else if (opening !== 'copies in place') await this.#haveAccident(opening);
    else if (world.members.length > 1 && this.#random.oneIn(2)) await this.#outliveCopies();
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

  /** One node misses some grants. It then starts with a copy that lacks them too, and no third. */
  async #lagBesideCopy(): Promise<void> {
    const world = this.#world;
    const [lagging, copied, keeper] = shuffled(world.nodes, this.#random);
    if (!lagging || !copied || !keeper || !(await world.confirmHealth())) return;
    world.note(`STEP ${lagging.name} lags, and starts with a copy of ${copied.name}`);
    const copies = this.#takeCopies([copied]);
    await world.stop([lagging]);
    await world.untilLed(keeper);
    await elapse(2 * workMs);
    await world.stop([keeper]);
    await this.#putBack([copied], 'cp', copies);
    world.start([lagging]);
    await world.untilStarted([lagging, copied]);
    await elapse(copyPatienceMs);
    if (await world.untilLed(lagging)) world.faults.add('copy and lagging node');
    await elapse(2 * workMs);
  }

  /** A step that appears twice is twice as likely. */
  #steps(): readonly (() => unknown)[] {
    const world = this.#world;
    const random = this.#random;
    const method = random.pick<Method>(['cp', 'snapshot', random.pick(syncMethods)]);
    const node = random.pick(world.nodes);
    const some = world.nodes.filter((each) => each === node || random.oneIn(3));
    const first = random.oneIn(5) ? node : world.machine(Math.min(...world.members));
    const forCluster = [
      () => this.#move(random.pick(['mv', 'cp', 'snapshot'] as const)),
      () => this.#abandonMove(),
      () => this.#lagBesideCopy(),
      () => this.#changeMembers(node),
      () => this.#restart([node], () => world.empty([node])),
    ];
    return [
      () => this.#backUp(node),
      () => this.#takeCopies(),
      () => this.#restore(first, random.pick([world.nodes, some, []])),
      () => this.#putBack(some, method),
      () => this.#putBack(random.pick([world.nodes, [node]]), method),
      () => this.#syncBack(),
      () => this.#restart(some),
      () => this.#grow(world.members.length === 1 ? first : node),
      ...(world.members.length === 1 ? [() => this.#grow()] : forCluster),
      ...(world.hasClockTokens ? accidents : []).map((each) => () => this.#haveAccident(each)),
    ];
  }

  async #haveAccident(accident: Accident): Promise<void> {
    if (accident === 'start over') await this.#startOver();
    else if (accident === 'snapshots in place') await this.#putBack(this.#world.nodes, 'snapshot');
    else if (accident === 'folder moved back') await this.#moveAsideAndBack();
    else await this.#runClone(accident);
  }

  /** Sets some or all wall clocks to a wrong time, or corrects them, while the nodes run. */
  async #changeClocks(): Promise<void> {
    const world = this.#world;
    const random = this.#random;
    if (!world.hasWrongClocks) return;
    if (random.oneIn(3)) return this.#correctClocks();
    const kind = random.pick(clockFaultKinds);
    const jumpMs = random.pick([hourMs / 60, hourMs, 1_000 * hourMs]);
    const offsetMs = {
      ahead: jumpMs,
      behind: -jumpMs,
      'in 1970': hourMs - Date.now(),
      'in 2099': Date.UTC(2099, 0, 1) - Date.now(),
    }[kind];
    const node = random.pick(world.nodes);
    const machines = random.oneIn(2) ? world.machines : [node];
    world.note(`STEP clock ${kind} on ${machines.length > 1 ? 'all machines' : node.name}`);
    world.setClocks(machines, { offsetMs, isAbsurd: kind.startsWith('in ') });
    const earliestMs = Date.now() + offsetMs - 1_000;
    const time = await askOnce(node, ['TIME'], healMsMax);
    if (Array.isArray(time)) {
      const shownMs = 1_000 * Number(time[0]);
      const hasJumped = shownMs >= earliestMs - 1_000 && shownMs <= Date.now() + offsetMs + 1_000;
      if (!hasJumped) throw new Error(`the clock of ${node.name} didn't jump: ${time}`);
      world.faults.add(`clock ${kind}`);
    }
    await elapse(workMs);
  }

  #correctClocks(): void {
    this.#world.note('STEP correct the clocks');
    this.#world.setClocks([], { offsetMs: 0, isAbsurd: false });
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

  #takeCopies(machines = this.#world.nodes): readonly Copy[] {
    const world = this.#world;
    const { site, members } = world;
    world.note(`STEP copy the folders of ${namesOf(machines)}`);
    const copies = machines.flatMap((machine) => {
      const clusterId = findClusterId(machine.folder);
      if (clusterId === undefined) return [];
      const completeUntilMs = world.completeUntilMs(machine);
      const path = world.copy(machine);
      const taken = { takenAtMs: world.nowMs, wasRunning: machine.process !== undefined };
      return [{ path, completeUntilMs, id: machine.id, site, clusterId, members, ...taken }];
    });
    if (copies.length > 0) this.#shelf.push(copies);
    this.#saved.push(...copies);
    return copies;
  }

  async #restore(machine: Machine, cleared: readonly Machine[]): Promise<void> {
    const world = this.#world;
    const { members } = world;
    const { path, completeUntilMs } = this.#random.pick(this.#saved.slice(-4));
    world.note(`STEP restore on ${machine.name}, and clear [${namesOf(cleared)}]`);
    if (this.#random.oneIn(3)) await world.stop(world.nodes);
    await world.empty([machine, ...cleared]);
    const flags = members.length > 1 ? ['--node-id', `${machine.id}`, '--peers', world.peers] : [];
    const restore = (...more: readonly string[]) =>
      world.run('restore', path, '--data', machine.folder, ...flags, ...more);
    let isRestored = await restore();
    if (!isRestored && world.hasWrongClocks) {
      // The command refuses a clock that contradicts the backup, and offers these two remedies.
      this.#correctClocks();
      isRestored = await restore('--tokens-above', '1');
    }
    if (isRestored) {
      world.faults.add('restore');
      machine.fork = 'restore';
      const clusterId = findClusterId(machine.folder) ?? '';
      machine.origin = {
        kind: 'noticeable',
        evidence: 'restore',
        clusterId,
        completeUntilMs,
        members,
      };
      if (this.#random.oneIn(2)) this.#takeCopies([machine]);
    } else if (members.length === 1) throw new Error(`${path} can't be restored`);
    world.start();
  }

  async #putBack(
    machines: readonly Machine[],
    method: Method,
    copies = this.#random.pick(this.#shelf),
  ): Promise<void> {
    const world = this.#world;
    const random = this.#random;
    world.note(`STEP put back by ${method} on ${namesOf(machines)}`);
    await world.stop(machines, random.pick(['SIGKILL', 'SIGTERM']));
    for (const machine of machines) {
      const own = copies.find(({ id }) => id === machine.id);
      const copy = random.oneIn(12) ? random.pick(copies) : own;
      if (copy !== undefined) await this.#place(copy, machine, method);
      if (copy === undefined || !random.oneIn(world.members.length === 1 ? 2 : 6)) continue;
      // The command refuses the folder of a cluster node.
      const isRepaired = await world.run('repair', '--restored', '--data', machine.folder);
      if (!isRepaired) continue;
      world.faults.add('repair');
      Object.assign(machine, {
        origin: { ...copy, kind: 'noticeable', evidence: 'copy' },
        fork: 'repair',
      });
    }
    const areAllSnapshots = world.nodes.every(({ origin }) => origin?.kind === 'snapshot');
    if (method === 'snapshot' && areAllSnapshots) world.faults.add('snapshots of all nodes');
    world.start(machines);
  }

  /** Copies the folders, and later brings back the changed files, without a restart in between. */
  async #syncBack(): Promise<void> {
    const world = this.#world;
    const random = this.#random;
    if (random.oneIn(3)) await world.stop(world.nodes, 'SIGTERM');
    else await elapse(sameSecondMs);
    const copies = this.#takeCopies();
    world.start();
    if (copies.length === 0) return;
    await world.untilStarted();
    await world.confirmHealth();
    // After a kill, only the periodic renewal of the file `original` can reveal the copy.
    const isKilled = random.oneIn(2);
    await elapse(sameSecondMs + (isKilled ? markAgeMsMax : 0));
    await world.stop(world.nodes, isKilled ? 'SIGKILL' : 'SIGTERM');
    await this.#putBack(world.nodes, random.pick(syncMethods), copies);
  }

  /** Only the member files reveal these snapshots, and the nodes must wait for the old holders. */
  async #rollBackVolumes(): Promise<void> {
    const world = this.#world;
    const stopAll = () => world.stop(world.nodes, this.#random.pick(['SIGKILL', 'SIGTERM']));
    await stopAll();
    const copies = this.#takeCopies();
    // A hard link keeps the mark's time of creation, as a snapshot does.
    for (const { id, path } of copies) {
      fs.linkSync(join(world.machine(id).folder, 'original'), `${path}.mark`);
    }
    world.hasMemberFiles = true;
    world.start();
    if (!(await world.until(30_000, () => world.confirmHealth()))) throw new Error('no restart');
    await elapse(workMs);
    await stopAll();
    world.note('STEP roll the volumes back');
    for (const copy of copies) {
      const machine = world.machine(copy.id);
      await this.#place(copy, machine, 'volume snapshot');
      fs.renameSync(`${copy.path}.mark`, join(machine.folder, 'original'));
    }
    world.start();
    await this.#watch();
    await this.#tidyUp();
    world.hasMemberFiles = false;
  }

  async #place(copy: Copy, machine: Machine, method: Method): Promise<void> {
    const world = this.#world;
    let looksOriginal = method === 'snapshot';
    if (method === 'cp' || method === 'snapshot' || method === 'volume snapshot') {
      await world.empty([machine]);
      world.copy({ folder: copy.path }, machine.folder);
      // A volume snapshot keeps the file's time of creation, which has the same effect.
      if (method === 'snapshot') fs.rmSync(join(machine.folder, 'original'), { force: true });
      world.faults.add(method);
    } else {
      looksOriginal = (machine.markedAtMs ?? 0) < copy.takenAtMs + sameSecondMs;
      this.#restoreChangedFiles(copy, machine, method);
    }
    const isInPlace = copy.site === world.site || copy.members.length === 1;
    const kind = looksOriginal && isInPlace ? 'snapshot' : 'noticeable';
    const fork = method === 'snapshot' && isInPlace ? undefined : 'copy';
    const hasMark = !looksOriginal && fs.existsSync(join(machine.folder, 'original'));
    const evidence = hasMark ? 'copy' : undefined;
    Object.assign(machine, { origin: { ...copy, kind, evidence }, fork, markedAtMs: undefined });
  }

  #restoreChangedFiles(copy: Copy, machine: Machine, method: (typeof syncMethods)[number]): void {
    const world = this.#world;
    const isInPlace = method === 'rsync --inplace';
    const counts = restoreChangedFiles({ from: copy.path, to: machine.folder, isInPlace });
    world.note(`${method} on ${machine.name}: ${JSON.stringify(counts)}`);
    if (counts.written === 0) return;
    world.faults.add(method);
    world.faults.add(`rsync from a ${copy.wasRunning ? 'running' : 'stopped'} node`);
    if (counts.skipped > 0) world.faults.add('rsync that skips files');
  }

  /** Starts the folders, or copies of them, at new addresses. One old node may keep running. */
  async #move(method: 'cp' | 'snapshot' | 'mv'): Promise<void> {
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
    const moved = world.nodes.filter(({ folder }) => fs.existsSync(folder));
    for (const machine of moved) machine.fork = 'move';
    if (moved.length > 0) world.faults.add('move');
    world.start();
  }

  /**
   * Starts old snapshots at new addresses, one at a time, so that they never meet. Then gives their
   * machines the old addresses, where nothing but the stored leap shows that they are copies.
   */
  async #abandonMove(): Promise<void> {
    const world = this.#world;
    const copies = this.#shelf.findLast((each) => {
      const isHere = ({ site, members }: Copy) =>
        site === world.site && `${members}` === `${world.members}`;
      return each.length === world.members.length && each.every(isHere);
    });
    if (world.site + 1 === siteCount || copies === undefined) return;
    world.note('STEP move snapshots one at a time, and return to the old addresses');
    await world.stop(world.machines);
    await world.empty(world.nodes);
    const homes = world.nodes;
    world.site += 1;
    for (const copy of copies) await this.#place(copy, world.machine(copy.id), 'snapshot');
    for (const [at, home] of homes.entries()) {
      const [away, copy] = [world.machine(home.id), copies[at]];
      away.fork = 'move';
      world.start([away]);
      const hasStarted = await world.untilStarted([away]);
      await world.stop([away], this.#random.pick(['SIGKILL', 'SIGTERM']));
      fs.renameSync(away.folder, home.folder);
      home.origin = copy && { ...copy, kind: hasStarted ? 'noticeable' : 'snapshot' };
      if (hasStarted) world.faults.add('abandoned move');
    }
    world.site -= 1;
    world.start();
  }

  /** Empties all folders, and creates a new cluster, with or without `--start-over`. */
  async #startOver(): Promise<void> {
    const world = this.#world;
    world.note('STEP empty all folders, and start over');
    await world.empty(world.machines);
    const saysSo = this.#random.oneIn(2);
    const kind = saysSo ? 'recovered' : 'unnoticeable';
    world.losses.push({ kind, fromMs: 0, untilMs: world.nowMs });
    await this.#createCluster(saysSo);
    await this.#workOn(world.nodes, 'start over');
  }

  /** Moves the folders aside, runs copies of them for a while, and moves the originals back. */
  async #moveAsideAndBack(): Promise<void> {
    const world = this.#world;
    if (!(await world.confirmHealth())) return;
    world.note('STEP move the folders aside, run copies, and move the folders back');
    await world.stop(world.nodes, 'SIGTERM');
    const fromMs = world.nowMs;
    const folders = world.nodes.map((machine) => ({ machine, aside: world.newPath('aside') }));
    for (const { machine, aside } of folders) {
      fs.renameSync(machine.folder, aside);
      world.copy({ folder: aside }, machine.folder);
      machine.fork = 'copy';
    }
    world.start();
    await this.#workOn(world.nodes, 'folder moved back');
    await world.empty(world.nodes);
    for (const { machine, aside } of folders) {
      fs.renameSync(aside, machine.folder);
      machine.origin = undefined;
    }
    world.losses.push({ kind: 'unnoticeable', fromMs, untilMs: world.nowMs });
    world.start();
  }

  /**
   * Runs copies of all nodes at other addresses for a while. If the originals are frozen meanwhile,
   * they resume like virtual machines from an old snapshot: without a start, often in their term.
   */
  async #runClone(kind: 'frozen original' | 'two copies'): Promise<void> {
    const world = this.#world;
    if (world.site + 1 === siteCount || !(await world.confirmHealth())) return;
    world.note(`STEP run a clone: ${kind}`);
    const originals = world.nodes;
    const copies = this.#takeCopies();
    const frozen = kind === 'frozen original' ? originals : [];
    for (const { process } of frozen) process?.signal('SIGSTOP');
    const fromMs = world.nowMs;
    world.site += 1;
    for (const copy of copies) await this.#place(copy, world.machine(copy.id), 'cp');
    world.start();
    await this.#workOn([...world.nodes, ...(kind === 'two copies' ? originals : [])], kind);
    await world.empty(world.nodes);
    world.site -= 1;
    const loss = kind === 'two copies' ? kind : 'unnoticeable';
    world.losses.push({ kind: loss, fromMs, untilMs: world.nowMs });
    for (const { process } of frozen) process?.signal('SIGCONT');
  }

  /** Gives the clients time to get locks, and counts the accident if these nodes have leaders. */
  async #workOn(machines: readonly Machine[], accident: AccidentKind): Promise<void> {
    const world = this.#world;
    await world.untilStarted(machines);
    const areLed = await Promise.all(machines.map((machine) => world.untilLed(machine)));
    if (!areLed.includes(false)) world.faults.add(accident);
    await elapse(workMs);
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
    if (isGrown) {
      world.faults.add('grow');
      this.#takeCopies([machine]);
    } else if (before.length === 1) {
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
    await world.untilStarted([joining]);
    await change('add', `${id}`, `127.0.0.1:${joining.port + 1}`);
    await change('promote', `${id}`);
    if (!(await change('remove', `${leaving.id}`))) return;
    world.faults.add('replaced member');
    if (this.#random.oneIn(2)) await this.#restart([leaving]);
    world.members = world.members.filter((member) => member !== leaving.id);
  }

  async #restart(machines: readonly Machine[], meanwhile?: () => Promise<void>): Promise<void> {
    this.#world.note(`STEP kill ${meanwhile ? 'and empty ' : ''}${namesOf(machines)}`);
    if (machines.some(({ process }) => process !== undefined)) this.#world.faults.add('kill');
    await this.#world.stop(machines);
    await meanwhile?.();
    this.#world.start(machines);
  }
}

function namesOf(machines: readonly Machine[]): string {
  return machines.map(({ name }) => name).join();
}
