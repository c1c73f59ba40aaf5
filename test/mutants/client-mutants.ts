import type { ProfileFields } from '../sim/profile.ts';
import type { clientStories } from '../sim/real-client/stories.ts';
import type { Edit, Mutant } from './mutant.ts';

type ClientStory = keyof typeof clientStories;

const lease = 'src/client/lease.ts';
const client = 'src/client/client.ts';
const election = 'src/client/election.ts';
const lock = 'src/client/lock.ts';
const link = 'src/client/routing/link.ts';
const nodes = 'src/client/routing/nodes.ts';
const acquisition = 'src/client/acquisition.ts';

const plainRelease = { file: lease, from: 'isOwnerChosen ? plain : final', to: 'plain' };

const often = { faultEveryMs: 1_000, safetyMs: 20_000 };
const calm: ProfileFields = { faults: [], clientFaults: [] };
const longLeases = { ttlsMs: [600_000], batchCountMax: 40, batchOneIn: 2, thinkMs: 300 };
const shortLeases = { ttlsMs: [600, 1_000], batchCountMax: 12, thinkMs: 300 };

const stalls: ProfileFields = {
  ...often,
  faults: [],
  clientFaults: ['stalled-route', 'stalled-connection'],
};

const freezes: ProfileFields = {
  ...often,
  faults: [],
  clientFaults: ['frozen-application'],
  workload: shortLeases,
};

function mutant(name: string, breaks: string, edit: Edit, profile: ProfileFields = {}): Mutant {
  return { name, breaks, edits: [edit], nodes: 1, catcher: 'client', profile };
}

function scripted(name: string, breaks: string, edit: Edit, story: ClientStory): Mutant {
  return { name, breaks, edits: [edit], nodes: 1, catcher: 'story', story };
}

/** Has no profile, so that it meets the same seeds as each commit. */
function planted(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'client' };
}

/** Bugs that only an application of a certain kind reveals. Seeds 1 to 25 must catch each. */
export const plantedMutants: readonly Mutant[] = [
  // A holder misses a partial loss.
  planted('partial-loss-ignored', 'an extension succeeds if one of several locks is left', {
    file: lease,
    from: "answers.some(({ reply }) => typeof reply !== 'number')",
    to: "answers.every(({ reply }) => typeof reply !== 'number')",
  }),
  planted('last-lock-extended', 'only the last of several locks is extended', {
    file: lease,
    from: "names.map((key) => this.nodes.request(['KEXTEND'",
    to: "names.slice(-1).map((key) => this.nodes.request(['KEXTEND'",
  }),
  // A cancellation races with a grant, or with the work.
  planted('cancelled-grant-returned', 'a caller gets the lock that its cancellation has released', {
    file: client,
    from: 'acquisition.throwIfCancelled();',
    to: ';',
  }),
  planted('late-cancellation-releases', 'a signal that aborts after the grant releases the lock', {
    file: client,
    from: 'stopListening();',
    to: ';',
  }),
  planted('resignation-stops-extending', 'the lease of a leader that is stopping expires', {
    file: election,
    from: 'lock.askToStop(signal?.reason)',
    to: "lock.lose('closed', signal?.reason)",
  }),
  planted('step-down-releases', "a leader's release doesn't wait for its callbacks", {
    file: lock,
    from: 'return Promise.resolve(wasHeld);',
    to: ';',
  }),
  // A wait ends in an outage.
  planted('outage-looks-busy', 'a wait that runs out is refused without asking a leader', {
    file: acquisition,
    from: 'if (this.#isWaiting && hasTimedOut)',
    to: `if (this.#isWaiting && hasTimedOut && !this.#cancellation) return { kind: 'refusal' };
      if (false)`,
  }),
  // A clean-up works only with the default settings.
  planted('clean-up-without-prefix', 'the release of a caller that gave up lacks the prefix', {
    file: 'src/client/routing/request.ts',
    from: 'host.addPrefix(words)',
    to: 'options.isRelease && options.trace?.links.length ? words : host.addPrefix(words)',
  }),
  planted('clean-up-of-generated-owners', 'a chosen owner that gives up sends no release', {
    file: lease,
    from: 'if (this.trace.runCount > 0)',
    to: 'if (this.trace.runCount > 0 && !this.options.isOwnerChosen)',
  }),
];

/** Mutants of `FencepostClient`, and of the rules of the server that exist for it. */
export const clientMutants: readonly Mutant[] = [
  ...plantedMutants,
  mutant(
    'clean-up-of-one-lock',
    'a caller that gives up after its grant releases only the first of its locks',
    {
      file: lease,
      from: "names.length > 1 ? ['KMUNLOCK'",
      to: "names.length > 1 && (this.#isInUse || this.trace.links.length > 0) ? ['KMUNLOCK'",
    },
    { ...calm, workload: { ...longLeases, batchCountMax: 0, thinkMs: 100 } },
  ),
  mutant(
    'suspension-unnoticed',
    'the timers of locks stay late after a suspension',
    { file: 'src/client/held-locks.ts', from: 'lock.resume();', to: ';' },
    {
      ...freezes,
      clientFaults: ['suspended-machine'],
      workload: { ttlsMs: [3_000], thinkMs: 300 },
    },
  ),
  mutant(
    'extension-trusted-late',
    'trust counts from the reply to an extension',
    { file: lease, from: 'sentAtMs: this.#renewedMs }', to: 'sentAtMs: runtime.nowMs() }' },
    { ...stalls, clientFaults: ['stalled-route', 'frozen-application'], workload: shortLeases },
  ),
  mutant(
    'grant-trusted-late',
    'trust counts from the reply to an acquisition',
    {
      file: acquisition,
      from: 'const { reply, sentAtMs, wasQueued, link } = answer;',
      to: 'const { reply, wasQueued, link } = answer, sentAtMs = runtime.nowMs();',
    },
    freezes,
  ),
  mutant(
    'unconfirmed-lock-kept',
    "the signal doesn't abort if no node confirms an extension",
    { file: lock, from: 'this.#extendAfter(Math.min(randomPauseMs(), this.#leaseMs));', to: ';' },
    { ...stalls, workload: shortLeases },
  ),
  mutant(
    'failed-handover-quiet',
    "the signal doesn't abort after a failed handover",
    {
      file: lock,
      from: "this.#abort(error, 'aborted');",
      to: "transit || this.#abort(error, 'aborted');",
    },
    calm,
  ),
  mutant(
    'failed-handover-kept',
    "a failed handover doesn't release the lock in transit",
    { file: lock, from: 'of [this.lease, transit]', to: 'of [this.lease]' },
    {
      ...stalls,
      clientFaults: ['stalled-route'],
      workload: { ttlsMs: [600, 600_000], batchCountMax: 0, thinkMs: 100 },
    },
  ),
  mutant('release-aborts', 'the signal aborts after a release', {
    file: lock,
    from: 'const wasHeld = await this.lease.release();',
    to: 'this.#aborter.abort(); const wasHeld = await this.lease.release();',
  }),
  mutant(
    'abandoned-grant-kept',
    'a caller that gives up sends no release',
    { file: lease, from: 'if (this.trace.runCount > 0)', to: 'if (false)' },
    { workload: longLeases },
  ),
  mutant(
    'ended-wait-repeated',
    'a silent link repeats a wait whose caller has given up',
    {
      file: nodes,
      from: '#reroute(request: PendingRequest): void {\n    if (request.isSettled)',
      to: '#reroute(request) {\n    if (request.isSettled && !request.options.wait)',
    },
    { ...stalls, workload: longLeases },
  ),
  mutant(
    'forced-lock-released',
    'a final release that finds no lease reports success',
    { file: lease, from: 'return wasHeld;', to: 'return undefined;' },
    { ...calm, workload: { ...longLeases, batchCountMax: 0, thinkMs: 100 } },
  ),
  scripted(
    'plain-release-on-open-link',
    'a release lets an acquisition on a silent link succeed',
    plainRelease,
    'an old acquisition arrives after the release, on an open connection',
  ),
  scripted(
    'plain-release-on-closed-link',
    'a release lets an acquisition on a closed link succeed',
    plainRelease,
    'an old acquisition arrives after the release, on a closed connection',
  ),
  scripted(
    'unwanted-grant-kept',
    'the release of a minimum hold ends no wait',
    plainRelease,
    'an old wait arrives after the release of a minimum hold',
  ),
  scripted(
    'late-extension-kept',
    'an extension undoes the release of a minimum hold',
    plainRelease,
    'an old extension arrives after the release of a minimum hold',
  ),
  scripted(
    'forgotten-owner-kept',
    'the client ignores a grant that follows its release',
    { file: lease, from: 'trace.onCopyEnd = () => backlog.add(this);', to: ';' },
    'an old acquisition arrives after the leader has forgotten its owner',
  ),
  scripted(
    'second-lease-kept',
    "a release whose token is too small isn't repeated with 0",
    { file: lease, from: 'if (!wasHeld && token > 0)', to: 'if (false)' },
    'an old acquisition gets a second lease before the release',
  ),
  scripted(
    'long-wait-not-ended',
    "a caller that has waited for long doesn't end its owner",
    { file: lease, from: 'if (!this.#isEnded && this.trace.mayAcquire)', to: 'if (false)' },
    'an old wait arrives after its caller has waited for longer than its time to live',
  ),
  scripted(
    'loss-ends-minimum-hold',
    'the release of a lost lock ends its minimum hold',
    { file: lease, from: 'if (this.#keptMs() <= 0)', to: '' },
    'a holder with a minimum hold loses its lock, and releases it',
  ),
  scripted(
    'ended-owner-takes-over',
    'a handover gives the lock to an owner that has ended',
    { file: 'src/commands/keys/strings.ts', from: 'hasEnded(context, key, value)', to: 'false' },
    "a receiver's command arrives after it has given up",
  ),
  scripted(
    'cancelled-wait-repeated',
    'a cancelled caller asks once more after its release',
    {
      file: acquisition,
      from: 'for (;;) {\n      this.throwIfCancelled();',
      to: 'for (;;) {',
    },
    'a chosen owner cancels its wait before it has read the grant',
  ),
  scripted(
    'first-call-releases',
    'the first call that leaves a reentrant lease releases it',
    { file: lock, from: 'if (this.#callCount > 0)', to: 'if (false)' },
    'a reentrant call outlasts its caller',
  ),
  scripted(
    'ended-lease-joined',
    'a reentrant call joins a lease that its caller has released',
    { file: 'src/client/reentrancy.ts', from: ' && isTrusted(lock)', to: '' },
    'a task asks for a reentrant lock after its caller has left',
  ),
  scripted(
    'early-release-heeded',
    "a chosen owner's release counts although a grant followed",
    { file: 'src/client/routing/request.ts', from: 'other.mayBeEarly = true;', to: ';' },
    "an old acquisition gets the lock while a chosen owner's release awaits its reply",
  ),
  mutant(
    'retired-link-closes-early',
    'a link closes before another one has queued its waits',
    { file: link, from: 'return unmoved.length === 0;', to: 'return true;' },
    { ...often, faults: ['stuck-disk', 'pause'], clientFaults: [], workload: longLeases },
  ),
  mutant(
    'moved-wait-goes-last',
    "a repeated wait doesn't get its owner's place in the queue",
    { file: 'src/execution/wait-queue.ts', from: 'if (twin !== undefined)', to: 'if (false)' },
    { ...stalls, workload: longLeases },
  ),
  mutant(
    'no-last-try',
    "a caller that polls doesn't ask again at its deadline",
    {
      file: acquisition,
      from: 'async #askLast(): Promise<Confirmation | Refusal> {',
      to: "async #askLast() { this.throwIfCancelled(); return { kind: 'refusal' };",
    },
    { ...calm, workload: longLeases, knobs: { asyncWaitCountMax: 2, clientPollCountMax: 1 } },
  ),
  mutant(
    'election-outlives-handover',
    "a leader's handover doesn't end its term",
    { file: lock, from: "this.#onTermEnd?.('handed-over');", to: ';' },
    calm,
  ),
  mutant('call-lets-process-exit', 'only a mocked timer keeps the process alive during a call', {
    file: nodes,
    from: 'this.#awaitedCount += change;',
    to: ';',
  }),
  mutant('idle-client-stays-alive', 'a connection keeps the process alive after the last call', {
    file: nodes,
    from: 'lane.keepAlive(!wasAwaited);',
    to: 'lane.keepAlive(true);',
  }),
  mutant(
    'late-holder-hidden',
    'a holder that has outlived its lease hides that from the doctor',
    { file: lease, from: ' && !this.#isInUse', to: '' },
    freezes,
  ),
];
