import { assertNever } from '../../../src/base/errors.ts';
import { aftermathMicros } from '../checkers/health-watch.ts';
import type { World } from '../world/world.ts';
import type { Application } from './application.ts';
import type { Applications, ApplicationsOptions } from './applications.ts';
import { type Key, placeOf } from './hold-checker.ts';
import type { SimConnection } from './sim-connection.ts';

/** The faults of applications and their connections. `Nemesis` injects those of the nodes. */
export const clientFaultKinds = [
  'frozen-application',
  'suspended-machine',
  'stalled-connection',
  'stalled-route',
  'dropped-connection',
  'broken-connection',
  'closed-client',
  'forced-lock',
] as const;

/** `frozen-node` belongs to the runs in which nodes pause. */
export type ClientFaultKind = (typeof clientFaultKinds)[number] | 'frozen-node';

const calmMicros = 3_000_000;

/** The kernel of an idle client sends a probe after this time. */
const keepAliveMicros = 5_000_000;

/** After a fault of this length, a node with a fast clock may have passed the waits over. */
const silentMicros = 3_500_000;

/** The client doesn't notice a shorter one. */
const suspensionMsMin = 1_000;

/** Longer than any run. */
const foreverMicros = 1e9;

/** Injects the profile's `clientFaults` at random times. */
export class ClientFaults {
  readonly counts = new Map<ClientFaultKind, number>();
  readonly #world: World;
  readonly #applications: Applications;
  readonly #options: ApplicationsOptions;
  /** By the name of the application. */
  readonly #connections = new Map<string, readonly SimConnection[]>();
  readonly #troubledSinceMicros = new Map<string, number>();
  readonly #troubledUntilMicros = new Map<string, number>();
  /** By the name of the application and the node. */
  readonly #stalledUntilMicros = new Map<string, number>();
  /** The places of the forces that have no reply yet. */
  readonly #forcing: string[] = [];
  #diedAtMicros = Number.NEGATIVE_INFINITY;

  constructor(world: World, applications: Applications, options: ApplicationsOptions) {
    this.#world = world;
    this.#applications = applications;
    this.#options = options;
  }

  get areOver(): boolean {
    const probedMicros = this.#diedAtMicros + keepAliveMicros;
    return (
      Math.max(probedMicros, ...this.#troubledUntilMicros.values()) <
      this.#world.scheduler.nowMicros
    );
  }

  start(): void {
    const { profile, scheduler } = this.#world;
    if (profile.clientFaults.length > 0) scheduler.after(calmMicros, () => this.#next());
  }

  opened(name: string, connection: SimConnection): void {
    this.#connections.set(name, [...this.connectionsOf(name), connection]);
  }

  /** Returns the open connections of an application, the oldest first. */
  connectionsOf(name: string): readonly SimConnection[] {
    return (this.#connections.get(name) ?? []).filter(({ isOpen }) => isOpen);
  }

  /** Returns how long a new connection can't reach the node. */
  handshakeMicrosOf(name: string, nodeId: number): number {
    const untilMicros = this.#stalledUntilMicros.get(`${name} ${nodeId}`) ?? 0;
    return Math.max(0, untilMicros - this.#world.scheduler.nowMicros);
  }

  hasSparedSince(name: string, sinceMicros: number): boolean {
    return (this.#troubledUntilMicros.get(name) ?? 0) + aftermathMicros < sinceMicros;
  }

  /** After a power loss, a client notices the end of its connection only when it sends. */
  nodeDied(nodeId: number): void {
    const delayMicros = this.#options.prng.oneIn(3) ? keepAliveMicros : 0;
    for (const name of this.#connections.keys()) {
      for (const each of this.connectionsOf(name)) {
        if (each.nodeId === nodeId) this.#world.scheduler.after(delayMicros, () => each.break());
      }
    }
    this.#diedAtMicros = this.#world.scheduler.nowMicros;
  }

  /** Lets an operator force a lock. Returns false if the operator's node is down. */
  force({ db, key }: Key): boolean {
    const { prng, trace, port } = this.#options;
    const { process, nodeId } = prng.pick(this.#world.roster.active);
    if (process?.isListening !== true) return false;
    trace(`an operator forces ${key} in database ${db}`);
    const socket = port.open({ id: 0, prng, address: '10.0.1.1:10000' }, nodeId, {});
    socket.send(['SELECT', String(db)], ({ kind }) => {
      if (kind === 'error') return socket.close();
      const place = placeOf({ db, key });
      this.#forcing.push(place);
      socket.send(['KFORCE', key, 'a test'], () => {
        this.#forcing.splice(this.#forcing.indexOf(place), 1);
        socket.close();
      });
    });
    return true;
  }

  isForcing(place: string): boolean {
    return this.#forcing.includes(place);
  }

  #next(): void {
    const { profile, scheduler } = this.#world;
    const { prng } = this.#options;
    scheduler.after(prng.below(2 * profile.faultEveryMs * 1_000), () => {
      if (scheduler.nowMs >= profile.safetyMs) return;
      const kind = prng.pick(profile.clientFaults);
      const open = this.#applications.all.filter(({ isClosed }) => !isClosed);
      if (this.#begin(kind, prng.pick(open))) {
        this.counts.set(kind, (this.counts.get(kind) ?? 0) + 1);
      }
      this.#next();
    });
  }

  /** Returns false if the fault isn't possible now. */
  #begin(kind: ClientFaultKind, application: Application): boolean {
    const { prng } = this.#options;
    const { name, process } = application;
    const ms = prng.between(20, prng.pick([500, 3_000, 8_000]));
    switch (kind) {
      case 'frozen-application':
        if (process.isFrozen) return false;
        process.freeze(ms);
        return this.#note(name, ms, 'is frozen');
      case 'suspended-machine':
        if (process.isFrozen) return false;
        process.suspend(suspensionMsMin + ms);
        return this.#note(name, suspensionMsMin + ms, 'is suspended');
      case 'frozen-node':
        return this.#freezeNode(name);
      case 'closed-client':
        application.close();
        this.#applications.add().start();
        return this.#note(name, 0, 'closes its client');
      case 'forced-lock':
        return this.#forceAny();
      case 'stalled-connection':
      case 'stalled-route':
      case 'dropped-connection':
      case 'broken-connection':
        return this.connectionsOf(name).length > 0 && this.#disturb(kind, name, ms);
      default:
        return assertNever(kind);
    }
  }

  #disturb(kind: ClientFaultKind, name: string, ms: number): true {
    const { prng } = this.#options;
    const { scheduler } = this.#world;
    const connection = prng.pick(this.connectionsOf(name));
    const { nodeId } = connection;
    const direction = prng.pick(['requests', 'replies', 'both'] as const);
    if (kind === 'broken-connection') connection.break();
    else if (kind === 'stalled-connection') connection.stall(ms * 1_000, direction);
    else if (kind === 'dropped-connection') {
      // A proxy has forgotten the connection. Both ends learn that only later.
      connection.stall(foreverMicros, direction);
      scheduler.after(ms * 1_000, () => connection.break());
    } else {
      this.#stalledUntilMicros.set(`${name} ${nodeId}`, scheduler.nowMicros + ms * 1_000);
      for (const each of this.connectionsOf(name)) {
        if (each.nodeId === nodeId) each.stall(ms * 1_000, direction);
      }
    }
    return this.#note(name, ms, `has a ${kind} (${direction}) to node ${nodeId}`);
  }

  /** Freezes a node that the application uses, long enough for its commands to become late. */
  #freezeNode(name: string): boolean {
    const { prng } = this.#options;
    const { nodes, nemesis } = this.#world;
    const [connection] = this.connectionsOf(name);
    const isAnyFrozen = nodes.some(({ process }) => process?.paused);
    if (connection === undefined || isAnyFrozen) return false;
    nemesis.delay(connection.nodeId, prng.between(2_000, 10_000));
    return nodes[connection.nodeId - 1]?.process?.paused === true;
  }

  #forceAny(): boolean {
    const { held } = this.#applications.holds;
    return held.length > 0 && this.force(this.#options.prng.pick(held));
  }

  #note(name: string, ms: number, event: string): true {
    const { nowMicros } = this.#world.scheduler;
    const knownMicros = this.#troubledUntilMicros.get(name) ?? 0;
    // The stalls of one connection add up, and so do faults that follow each other closely.
    const untilMicros = Math.max(knownMicros, nowMicros) + ms * 1_000;
    if (knownMicros + aftermathMicros < nowMicros) this.#troubledSinceMicros.set(name, nowMicros);
    this.#troubledUntilMicros.set(name, untilMicros);
    if (untilMicros - (this.#troubledSinceMicros.get(name) ?? 0) > silentMicros) {
      this.#applications.waits.excuseCaller(name, untilMicros);
    }
    this.#options.trace(`${name} ${event}, for ${ms} ms`);
    return true;
  }
}
