import { asciiLower, type ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Command } from '../commands/command.ts';
import { commandsOf, type ForwardedCommand, type Work } from '../commands/connection/work.ts';
import type { ServerPort } from '../commands/context.ts';
import { isScriptCached, sha1OfScript } from '../commands/scripting/script-sources.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import type { Partition } from '../partition/partition.ts';
import { array, bulk, type ErrorReply, ONE, type Reply } from '../resp/reply.ts';
import type { Request } from './request.ts';

export interface ScriptGateOptions {
  /** The replica of partition 0, which stores the cluster's scripts. */
  readonly meta: Partition;
  readonly server: ServerPort;
  /** Runs a command on the leader of partition 0. */
  readonly askMeta: (args: readonly ByteString[], complete: (reply: Reply) => void) => void;
  /** See `Router.catchUp`. */
  readonly catchUpWithMeta: (done: (failure?: ErrorReply) => void) => void;
  readonly clock: WaitClock;
}

/** The wait for this node's replica of partition 0, because it lacks a script. */
interface CatchUp {
  readonly sinceMs: number;
  isDone: boolean;
}

const bySource: ReadonlySet<string> = new Set(['eval', 'eval_ro']);
const bySha1: ReadonlySet<string> = new Set(['evalsha', 'evalsha_ro']);
const longestName = 'evalsha_ro'.length;

/**
 * Delays commands until this node has their scripts. Every node looks scripts up in its own replica
 * of partition 0, but only the leader of that partition adds them. Because a replica may lag:
 *
 * - A command that runs a script waits until the replica has applied the latest script change that
 *   this node knows of.
 * - Before a command fails with NOSCRIPT, the replica catches up with its leader.
 * - EVAL with a new script also has that leader store it. The client gets the reply once both are
 *   done.
 */
export class ScriptGate {
  readonly #options: ScriptGateOptions;
  readonly #catchUps = new WeakMap<Work, CatchUp>();
  /** The callbacks for scripts that are being loaded, by SHA-1. */
  readonly #loads = new Map<ByteString, (() => void)[]>();
  /** The last change of partition 0 that this node has heard of. There may be later ones. */
  #seenIndex = 0;

  constructor(options: ScriptGateOptions) {
    this.#options = options;
  }

  /** Records a script change that another node has reported. */
  noteIndex(scriptsIndex: number): void {
    if (scriptsIndex > this.#seenIndex) this.#seenIndex = scriptsIndex;
  }

  /**
   * Returns the index that another node must have applied before it runs the work; 0 without
   * scripts.
   */
  indexFor(request: Request): number {
    if (scriptCalls(request).length === 0) return 0;
    return Math.max(this.#seenIndex, this.#options.meta.scriptsIndex);
  }

  /** The last change of the scripts that a request on this node may have read or made. */
  get ownIndex(): number {
    return this.#options.meta.scriptsIndex;
  }

  /** Whether a request may run here now. If not, the caller tries again later. */
  mayRun(request: Request, scriptsIndex: number): boolean {
    const { meta } = this.#options;
    if (meta.ready) return true;
    const calls = scriptCalls(request);
    if (calls.length === 0) return true;
    if (meta.appliedIndex < Math.max(scriptsIndex, this.#seenIndex)) return false;
    const isKnown = ({ args: [name = '', sha1 = ''] }: ForwardedCommand): boolean =>
      bySource.has(asciiLower(name)) || isScriptCached(meta.keyspace, sha1);
    return calls.every(isKnown) || this.#hasCaughtUp(request.work);
  }

  /**
   * Returns the reply to SCRIPT LOAD or SCRIPT EXISTS if the replica has the scripts, and has
   * applied the last change that this node has heard of.
   */
  findReply({ name }: Command, args: readonly ByteString[]): Reply | undefined {
    const { meta, server } = this.#options;
    const { keyspace } = meta;
    // The next leader may lack a script that isn't committed.
    if (meta.appliedIndex < this.#seenIndex || keyspace.hasUncommitted) return undefined;
    if (name === 'script|load') {
      const sha1 = sha1OfScript(server, args[2] ?? '');
      return isScriptCached(keyspace, sha1) ? bulk(sha1) : undefined;
    }
    if (name !== 'script|exists') return undefined;
    // An earlier EVAL of the connection may still add a script that is missing now.
    const sha1s = args.slice(2);
    const areKnown = sha1s.every((sha1) => isScriptCached(keyspace, sha1));
    return areKnown ? array(sha1s.map(() => ONE)) : undefined;
  }

  /** Stores the scripts from EVAL calls that the cluster may not know. The reply waits for that. */
  loadUnknownScripts(request: Request): void {
    const calls = scriptCalls(request);
    if (calls.length === 0) return;
    const { meta, server } = this.#options;
    let sources: Map<ByteString, ByteString> | undefined;
    const lags = meta.appliedIndex < this.#seenIndex;
    for (const { args } of calls) {
      const [name = '', source = ''] = args;
      if (!bySource.has(asciiLower(name))) continue;
      const sha1 = sha1OfScript(server, source);
      const isKnown = meta.keyspace.findScript(sha1) !== undefined;
      if (isKnown && !lags) continue;
      sources ??= new Map();
      sources.set(sha1, source);
    }
    if (sources === undefined) return;
    for (const [sha1, source] of sources) {
      let isLoaded = false;
      let sendReply: (() => void) | undefined;
      request.addStep((reply, next) => {
        if (isLoaded) next(reply);
        else sendReply = () => next(reply);
      });
      this.#load(sha1, source, () => {
        isLoaded = true;
        sendReply?.();
      });
    }
  }

  /** Stores the script in the cluster. Calls `done` when finished, even after a failure. */
  #load(sha1: ByteString, source: ByteString, done: () => void): void {
    const waiting = this.#loads.get(sha1);
    if (waiting !== undefined) {
      waiting.push(done);
      return;
    }
    this.#loads.set(sha1, [done]);
    this.#options.askMeta(['SCRIPT', 'LOAD', source], () => {
      const callbacks = this.#loads.get(sha1) ?? [];
      this.#loads.delete(sha1);
      for (const each of callbacks) each();
    });
  }

  /**
   * Returns whether the replica has caught up since the command arrived, so that it has all
   * scripts. If it can't catch up in time, the command runs and returns NOSCRIPT.
   */
  #hasCaughtUp(work: Work): boolean {
    const { clock, catchUpWithMeta } = this.#options;
    const known = this.#catchUps.get(work);
    if (known !== undefined) {
      return known.isDone || clock.nowMs - known.sinceMs >= limits.scriptCheckMs;
    }
    const catchUp: CatchUp = { sinceMs: clock.nowMs, isDone: false };
    this.#catchUps.set(work, catchUp);
    catchUpWithMeta((failure) => {
      catchUp.isDone = failure === undefined;
    });
    return false;
  }
}

const NO_CALLS: readonly ForwardedCommand[] = [];

function scriptCalls({ work, command }: Request): readonly ForwardedCommand[] {
  if (work.kind === 'command' && command?.group !== 'scripting') return NO_CALLS;
  return commandsOf(work).filter(runsScript);
}

function runsScript({ args: [name = ''] }: ForwardedCommand): boolean {
  const lower = name.length <= longestName ? asciiLower(name) : '';
  return bySource.has(lower) || bySha1.has(lower);
}
