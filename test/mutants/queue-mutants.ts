import { type ProfileFields, reliableFrames } from '../sim/profile.ts';
import type { Edit, Mutant } from './mutant.ts';
import type { Story } from './stories.ts';

const places = 'src/execution/places.ts';
const waiting = 'src/execution/waiting.ts';
const locks = 'src/commands/locks/locks.ts';
const releases = 'src/commands/locks/releases.ts';

const calm: ProfileFields = {
  faults: [],
  hasClockTokens: false,
  network: { delayMicrosMax: 3_000, ...reliableFrames },
};

const failovers: ProfileFields = { faults: ['transfer', 'isolate'], faultEveryMs: 1_000 };

function mutant(name: string, breaks: string, edit: Edit, profile = calm): Mutant {
  return { name, breaks, edits: [edit], nodes: 3, catcher: 'queues', profile };
}

function scripted(name: string, breaks: string, edit: Edit, story: Story): Mutant {
  return { name, breaks, edits: [edit], catcher: 'story', story };
}

const placeMutants: readonly Mutant[] = [
  mutant('place-not-queued', 'a refused call gets a ticket, but no place in the queue', {
    file: places,
    from: 'park(request);',
    to: ';',
  }),
  mutant(
    'ticket-ignored',
    "a new leader doesn't restore a place from its ticket",
    { file: places, from: 'queue.mayHaveIssued(ticket)', to: 'false' },
    failovers,
  ),
  scripted(
    'foreign-ticket-kept',
    'a ticket from before a restore stays behind all others',
    { file: places, from: 'queue.mayHaveIssued(ticket)', to: 'true' },
    'a ticket from before a restore is replaced',
  ),
  scripted(
    'pace-ignores-rank',
    'all waiters repeat their commands as often as the first one',
    { file: places, from: 'queue.rankOf(request.work.requestId)', to: '1' },
    'a waiter further back repeats its command later',
  ),
  scripted(
    'place-lapses-early',
    'a place lapses as soon as its repetition is due',
    { file: places, from: ' + timing.placeGraceMs', to: '' },
    'a place outlasts its due repetition by three seconds',
  ),
  mutant(
    'place-never-lapses',
    'the place of a dead process stays while its lock is held',
    {
      file: places,
      from: ' + timing.placeGraceMs',
      to: ' + 1e9',
    },
    { ...calm, ttlMsMax: 600_000 },
  ),
  scripted(
    'last-try-keeps-place',
    'a waiter that has timed out keeps its place',
    { file: waiting, from: 'if (places.has(wait))', to: 'if (false)' },
    'a last try ends its place',
  ),
  scripted(
    'places-unlimited',
    'the number of places has no limit',
    { file: places, from: 'room.count >= limits.placeCountMax', to: 'false' },
    'a place past the limit gets an error',
  ),
  scripted(
    'queue-beside-last-release',
    'a call gets a place, although the next leader may refuse its release',
    { file: 'src/execution/partition-map.ts', from: 'nodeId === undefined ||', to: 'true ||' },
    'a node of the last release prevents places',
  ),
];

const offerMutants: readonly Mutant[] = [
  mutant('claim-keeps-offer', "a claim gets the token, but doesn't renew the lease", {
    file: locks,
    from: 'return keyspace.extend(lease, owner, expiresAtMs);',
    to: 'return hold.token;',
  }),
  mutant('offer-withdrawn-early', 'a live waiter has no time to claim its turn', {
    file: 'src/base/timing.ts',
    from: 'offerMs: 2_000',
    to: 'offerMs: 0',
  }),
  scripted(
    'listeners-not-asked',
    'a live waiter gets no chance to show that it is alive',
    { file: places, from: 'keyspace.publish(listener.channel, call.owner);', to: ';' },
    'a listener that answers keeps its place',
  ),
  mutant('offers-never-claimed', 'a repetition is refused while its own offer lasts', {
    file: locks,
    from: 'if (hold !== undefined && mode !== modeOf(lease))',
    to: 'if (hold && isOffer(hold)) return NULL; if (hold !== undefined && mode !== modeOf(lease))',
  }),
  scripted(
    'offer-without-message',
    "an offer doesn't wake its owner",
    { file: locks, from: 'keyspace.publish(channel, owner);', to: ';' },
    'an offer wakes its owner',
  ),
  scripted(
    'offer-never-withdrawn',
    'an unclaimed offer stays until it expires',
    { file: places, from: 'keyspace.release(lease, offered.call.owner);', to: ';' },
    'twenty dead waiters cost one offer',
  ),
  scripted(
    'dead-waiters-add-up',
    'each dead waiter costs an offer',
    { file: places, from: 'const silent = this.#findSilent(offered);', to: 'const silent = [];' },
    'twenty dead waiters cost one offer',
  ),
  scripted(
    'live-waiters-dropped',
    'an unclaimed offer costs the live waiters their places',
    { file: places, from: ' && waiter.heardMs <= offered.offeredMs', to: '' },
    'a listener that answers keeps its place',
  ),
  scripted(
    'new-term-wakes-nobody',
    'waiters sleep through a failover',
    { file: 'src/partition/partition.ts', from: 'this.#onTerm?.();', to: ';' },
    'a new term wakes all listeners',
  ),
];

const finalMutants: readonly Mutant[] = [
  mutant('ended-owner-acquires', 'a delayed KLOCK takes the lock after its release', {
    file: locks,
    from: 'if (hasEnded(context, key, owner))',
    to: 'if (false)',
  }),
  mutant('ended-owner-acquires-group', 'a delayed KMLOCK takes the locks after their release', {
    file: locks,
    from: 'keys.some((key) => hasEnded(context, key, owner))',
    to: 'false',
  }),
  scripted(
    'ended-owner-extends',
    'a delayed KEXTEND prolongs a minimum hold',
    {
      file: locks,
      from: 'hold === undefined || hasEnded(context, key, owner)',
      to: 'hold === undefined',
    },
    'a minimum hold counts from the grant',
  ),
  scripted(
    'kept-owner-returns',
    'a forgotten owner gets its kept lease back',
    { file: locks, from: 'lease !== undefined && isKeptFor(lease, owner)', to: 'false' },
    'a minimum hold outlasts the memory of its owner',
  ),
  scripted(
    'final-keeps-place',
    "a final release leaves its owner's place in the queue",
    { file: waiting, from: 'if (token === undefined && (', to: 'if (token !== undefined || (' },
    'a final release ends its place',
  ),
  mutant('final-copy-reads-zero', 'the second copy of a release reports a loss', {
    file: 'src/keyspace/ended-owners.ts',
    from: 'return first ?? wasHeld;',
    to: 'return wasHeld;',
  }),
  mutant(
    'followers-forget-owners',
    'only the leader remembers an ended owner',
    {
      file: 'src/policies/hooks.ts',
      from: 'this.endedOwners.commit(effect.message, timeMs, isOwn);',
      to: 'isOwn && this.endedOwners.commit(effect.message, timeMs, isOwn);',
    },
    failovers,
  ),
  mutant('final-zero-spares-lease', '`FINAL 0` leaves a lease behind', {
    file: releases,
    from: 'token > 0 && hold.token > token',
    to: 'hold.token > token',
  }),
  scripted(
    'final-ends-later-lease',
    'a release ends a lease with a larger token',
    { file: releases, from: 'token > 0 && hold.token > token', to: 'false' },
    'a release with a token spares a later lease',
  ),
  scripted(
    'late-final-dropped',
    'the late rule drops a final release',
    { file: 'src/policies/hooks.ts', from: ' && !isFinalRelease(request)', to: '' },
    'a late final release applies',
  ),
  mutant('keep-counts-from-release', 'a minimum hold counts from the release', {
    file: releases,
    from: 'grantedAtMs(hold) + keepMs',
    to: 'keyspace.nowMs + keepMs',
  }),
  scripted(
    'keep-ignored',
    'a release ends the minimum hold',
    { file: releases, from: 'grantedAtMs(hold) + keepMs', to: '0' },
    'a minimum hold counts from the grant',
  ),
];

/** Mutants for the waits with `QUEUE`, and the releases with `FINAL`. */
export const queueMutants: readonly Mutant[] = [...placeMutants, ...offerMutants, ...finalMutants];
