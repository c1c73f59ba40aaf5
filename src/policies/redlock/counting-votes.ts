import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { Attempt } from '../../commands/attempt.ts';
import { type Command, keysOf } from '../../commands/command.ts';
import type { CommandHooks, KeyContext } from '../../commands/context.ts';
import { nodeOfGrant } from '../../keyspace/grant.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { type ErrorReply, encodeReply, type Reply } from '../../resp/reply.ts';
import { Ballot } from './ballot.ts';
import { hasOwnerLength, mayBeUnique } from './levels.ts';
import { findLibrary } from './library-scripts.ts';
import { findHeldWithoutVotes, findUnfitLock, OTHER_PORT, OUTDATED } from './port-refusals.ts';
import { idOf, type LockRequest, startsVotes, type View, VoteMask } from './vote-mask.ts';
import { findRecord, forgetSingleVote } from './vote-record.ts';

/*
 * Applies the rule of `votes.ts` to commands and scripts that name a unique owner.
 * `policies/hooks.ts` wraps the commands in it, and lists the other hooks of this folder.
 *
 * Each library has its own scripts and replies, so a request is judged by its effects, and gets
 * its reply by running on the right `View` of its keys. It first runs on the real ones. That run
 * counts, except in three cases:
 *
 *   it acquires for a client that may have finished    it runs again on keys that a rival holds
 *   a separate server might answer differently         it runs again on that server's keys, which
 *                                                      counts if it acquires or releases them
 *   it weakens a lease against the majority            it runs again on a copy
 *
 * KFORCE overrides the votes of its key, in a script too. If any run forces a key, all runs start
 * again. They then see that key as it is, and neither check nor cast its votes.
 */

type LockArguments = Pick<LockRequest, 'keys' | 'values' | 'library'>;

const REAL: View = { kind: 'real' };
const OWN: View = { kind: 'own' };

/** Returns the command with the rule applied to it, if it can name the owner of a lock. */
export function countingVotes(command: Command): Command {
  if (command.runs !== 'keys' || command.namesOwner === undefined) return command;
  const { execute, namesOwner } = command;
  const isCondition = (arg: ByteString): boolean =>
    namesOwner === 'always' ||
    namesOwner.some((word) => arg.length === word.length && asciiUpper(arg) === word);
  return {
    ...command,
    execute(context: KeyContext, args: readonly ByteString[]) {
      if (!context.nodeId || !args.some(isCondition)) return execute(context, args);
      const lock = { keys: keysOf(command, args) ?? [], values: args.slice(2), library: undefined };
      return runCountingVotes(context, lock, () => execute(context, args));
    },
  };
}

export const runScriptCountingVotes: CommandHooks['runScript'] = (context, sha1, call, run) => {
  const { keys, argv } = call;
  // Some libraries pass the owner as a key.
  const values = argv.length > 0 ? argv : keys;
  const library = findLibrary(context, sha1, keys[0] ?? '');
  return runCountingVotes(context, { keys, values, library }, run);
};

/** @param run runs the request; it may be called up to seven times, and again after a KFORCE */
function runCountingVotes(
  context: KeyContext,
  { keys, values, library }: LockArguments,
  run: () => Reply,
): Reply {
  const { nodeId = 0 } = context;
  if (nodeId === 0) return run();
  const isOnPort = context.caller.usesRedlockPort === true;
  const owners = (isOnPort ? ownersOnPort(values) : values.filter(mayBeUnique)).slice(
    -limits.ownerArgumentCountMax,
  );
  if (owners.length === 0 && !isOnPort) return run();
  const request = { context, nodeId, keys, values, owners, library };
  if (library === 'after-quorum') {
    const { keyspace, db } = context;
    for (const owner of owners) forgetSingleVote(keyspace, { db, key: keys[0] ?? '', owner });
  }
  const counts = (key: ByteString): boolean =>
    isOnPort || startsVotes(request, key) || hasVotes(request, key);
  if (!keys.some(counts)) return run();
  return new Poll(request, run).run();
}

/** The last candidates are preferred, so numbers come first: most of them are a script's times. */
function ownersOnPort(values: readonly ByteString[]): readonly ByteString[] {
  const owners = values.filter(hasOwnerLength);
  if (owners.length < 2) return owners;
  return owners.sort((one, other) => Number(mayBeUnique(one)) - Number(mayBeUnique(other)));
}

/**
 * Existing votes count whatever the settings of this leader are. Otherwise, an old release could
 * end a lease while the operator changes `unique-owners` node by node.
 */
function hasVotes({ context, owners }: LockRequest, key: ByteString): boolean {
  const { keyspace, db, meter } = context;
  meter.step(owners.length);
  const lease = keyspace.peek(db, key);
  if (lease !== undefined && nodeOfGrant(lease) !== 0) return true;
  return owners.some((owner) => findRecord(keyspace, { db, key, owner }) !== undefined);
}

/** The runs of one request. */
class Poll {
  readonly #request: LockRequest;
  readonly #attempt: Attempt;
  readonly #firstEffect: number;
  readonly #run: () => Reply;
  #reply: Reply = OUTDATED;
  /** Whether a run has shown that the request is an acquisition, and no mere extension. */
  #acquiresFreeKey = false;
  #first: VoteMask | undefined;
  /** The ids of the keys that some run has forced, and those that the current runs ignore. */
  #forced: Set<ByteString> | undefined;
  #ignored: ReadonlySet<ByteString> | undefined;

  constructor(request: LockRequest, run: () => Reply) {
    this.#request = request;
    this.#attempt = new Attempt(request.context);
    this.#firstEffect = this.#attempt.begin();
    this.#run = run;
  }

  noteForced(lease: Lease): void {
    this.#forced ??= new Set();
    this.#forced.add(idOf(lease));
  }

  run(): Reply {
    const { keyspace } = this.#request.context;
    keyspace.forceWatcher = this;
    try {
      return this.#attempt.postponing(() => this.#decide());
    } finally {
      keyspace.forceWatcher = undefined;
    }
  }

  #decide(): Reply {
    const reply = this.#applyVotes();
    if (this.#forced?.size === this.#ignored?.size) return reply;
    this.#ignored = new Set(this.#forced);
    this.#attempt.discard();
    this.#acquiresFreeKey = false;
    this.#first = undefined;
    return this.#decide();
  }

  /** Each step may repeat the run on another view, and passes on the run that counts so far. */
  #applyVotes(): Reply {
    const first = this.#runOn(REAL);
    const real = this.#request.context.caller.usesRedlockPort ? this.#checkOnPort(first) : first;
    if (!(real instanceof Ballot)) return this.#withoutEffect(real);
    if (real.isPlain) return this.#reply;
    const outdated = real.findOutdated();
    if (outdated !== undefined) return this.#refuse(outdated);
    return real.isDisputed ? this.#askOwnServer(real) : this.#count(real);
  }

  /** Redsync's SET NX through a second node was refused, but its own server would accept it. */
  #askOwnServer({ isIdle }: Ballot): Reply {
    const realReply = this.#reply;
    const own = this.#runAgainOn(OWN);
    if (own.lacksVote) return this.#withoutEffect(this.#reply);
    if (isIdle && this.#isDuplicate(own, realReply)) return this.#withoutEffect(realReply);
    const outdated = own.findOutdated();
    this.#acquiresFreeKey = own.addsVote;
    // A script that changes the real key too, as Symfony's does, ran again only to show whether it
    // is an acquisition. Its real run counts.
    const chosen = isIdle ? this.#validOrReal(own) : this.#runAgainOn(REAL);
    return outdated === undefined ? this.#count(chosen) : this.#refuse(outdated);
  }

  /** A release through one node of three gets its usual reply, but deletes only a copy. */
  #count(ballot: Ballot): Reply {
    const copied = ballot.findOverruled();
    if (copied === undefined) ballot.count();
    else this.#validOrReal(this.#runAgainOn({ kind: ballot.view.kind, copied })).count();
    return this.#reply;
  }

  #validOrReal(ballot: Ballot): Ballot {
    return ballot.isValid(this.#firstEffect) ? ballot : this.#runAgainOn(REAL);
  }

  /** Returns a run on the real keys, or one of the errors of `port-refusals.ts`. */
  #checkOnPort(ballot: Ballot): Ballot | ErrorReply {
    const unfit = findUnfitLock(ballot.mask, this.#request.keys[0]);
    if (unfit !== undefined) return unfit;
    const copied = findHeldWithoutVotes(ballot.mask);
    if (copied === undefined) return ballot;
    // Only an acquisition fails. A list may extend and release a lock that was imported for it.
    const { storesOwnerInCopy } = this.#runAgainOn({ kind: 'free', copied });
    return storesOwnerInCopy ? OTHER_PORT : this.#runAgainOn(REAL);
  }

  /**
   * Returns whether one server would refuse the request, and its client expects one server. A list
   * has claimed a message by its ID, and a worker on the client port now sends the same SET NX.
   */
  #isDuplicate(own: Ballot, realReply: Reply): boolean {
    const request = this.#request;
    if (request.keys.some((key) => startsVotes(request, key))) return false;
    return own.addsVote && encodeReply(realReply, 2) !== encodeReply(this.#reply, 2);
  }

  /** Returns the library's own reply for a lock that is taken, if it has one. */
  #refuse(copied: ReadonlySet<ByteString>): Reply {
    const { storesOwnerInCopy } = this.#runAgainOn({ kind: 'taken', copied });
    return this.#withoutEffect(
      storesOwnerInCopy || this.#reply.kind === 'error' ? OUTDATED : this.#reply,
    );
  }

  #withoutEffect(reply: Reply): Reply {
    this.#attempt.rollback();
    return reply;
  }

  #runAgainOn(view: View): Ballot {
    this.#attempt.discard();
    return this.#runOn(view);
  }

  #runOn(view: View): Ballot {
    const mask = new VoteMask(this.#request, view, this.#first, this.#ignored);
    this.#first ??= mask;
    this.#reply = this.#request.context.keyspace.withMask(mask, this.#run);
    return new Ballot(mask, this.#acquiresFreeKey);
  }
}
