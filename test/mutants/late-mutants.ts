import { noClients } from '../sim/profile.ts';
import type { Edit, Mutant } from './mutant.ts';
import type { Story } from './stories.ts';

const pauses = 'src/policies/late/pauses.ts';
const execution = 'src/execution/execution.ts';
const rule = 'src/policies/late/lateness.ts';
const holds = 'src/policies/late/holds.ts';
const queue = 'src/routing/forward-queue.ts';
const taken = 'src/policies/late/taken-locks.ts';
const writes = 'src/policies/late/recent-writes.ts';

/** The comparison's delayed programs find these. `seed` is known to catch the mutant. */
function compared(name: string, breaks: string, seed: number, edit: Edit, style = ''): Mutant {
  return { name, breaks, seed, edits: [edit], catcher: 'comparison', client: `delayed ${style}` };
}

/** The simulator finds these with `LateClient`. */
function simulated(name: string, breaks: string, edit: Edit): Mutant {
  const clients = { ...noClients, clientCount: 0, lateClientCount: 2 };
  // These clients cause their own pauses and stalls. Other faults would excuse the server.
  const faults = { faults: ['pause', 'one-way'], faultEveryMs: 60_000, safetyMs: 60_000 } as const;
  const profile = { ...clients, ...faults, partitionCount: 1 };
  return { name, breaks, edits: [edit], nodes: 3, profile };
}

/** The simulator finds these with `LateLockClient`. */
function locked(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], nodes: 3, catcher: 'late-locks' };
}

/** One of `lateStories` finds these. Each row has a name, a broken behaviour and an `Edit`. */
function told(
  story: Story,
  ...rows: (readonly [name: string, breaks: string, file: string, from: string, to: string])[]
): readonly Mutant[] {
  return rows.map(([name, breaks, file, from, to]) => {
    return { name, breaks, edits: [{ file, from, to }], catcher: 'story', story };
  });
}

/**
 * A tempting rule that leaves fewer locks: a late release of a string applies if its owner has
 * acquired the lock once, wasn't refused, and is still connected. Every replica counts the
 * acquisitions, but only a leader sees refusals.
 */
const singleAcquisitionRule: readonly Edit[] = [
  {
    file: writes,
    from: 'during(late: Late, openIndex: number): Meanwhile {',
    to: `attempts = new Map();
      noteAttempt(key, owner) {
        this.attempts.set(key + owner, (this.attempts.get(key + owner) ?? 0) + 1);
      }
      during(late, openIndex) {`,
  },
  {
    file: writes,
    from: 'noteApplied(effect: AppliedEffect, before: Lease | undefined, index: number): void {',
    to: `noteApplied(effect, before, index) {
      if (effect.lease && !before) this.noteAttempt(effect.lease.key, effect.lease.value);`,
  },
  {
    file: rule,
    from: 'request.delay.ranIndex = index;',
    to: `request.delay.ranIndex = index;
      const made = changesOf(context.keyspace, firstEffect).filter((it) => it.after && !it.before);
      for (const { key, after } of made) writes.noteAttempt(key, after.value);
      const [name, key, owner] = request.work.args ?? [];
      if (name === 'SET' && made.length === 0) writes.noteAttempt(key, owner);`,
  },
  {
    file: rule,
    from: 'const judged =',
    to: `const isOnlyRelease = ({ key, before, after }) =>
        before?.type === 'string' && !after && request.work.args?.includes(before.value) &&
        writes.attempts.get(key + before.value) === 1;
      const isScript = request.work.args?.[0] === 'EVAL';
      if (!late.hasHungUp && isScript && changes.every(isOnlyRelease)) return undefined;
      const judged =`,
  },
];

/** Each of the comparison's stale releases has to reject that rule on its own. */
function trusting(name: string, plot: string): Mutant {
  return {
    name: `only-lease-${name}`,
    breaks: `a late release applies if its owner seems to have acquired once: ${plot}`,
    edits: singleAcquisitionRule,
    catcher: 'comparison',
    client: plot,
  };
}

const hangUp = 'share.hasHungUp';
const overdue = 'ageMs > timing.lateMs &&';

/** Mutants for each clause of the rule for late commands. */
export const lateMutants: readonly Mutant[] = [
  compared('hang-up-ignored', 'a command is not late although its client has hung up', 1, {
    file: pauses,
    from: hangUp,
    to: 'false',
  }),
  compared('long-pause-ignored', 'a command is not late after a long pause', 1, {
    file: pauses,
    from: overdue,
    to: 'false &&',
  }),
  compared('late-after-four-seconds', 'a command is late only at its deadline', 1, {
    file: pauses,
    from: overdue,
    to: 'ageMs > limits.leaderWaitMs &&',
  }),
  ...told('a pause of 0.7 s makes no command late', [
    'short-pause-is-late',
    'a command is late before 0.9 s while its client waits',
    pauses,
    overdue,
    '',
  ]),
  ...told('a busy leader makes no command late', [
    'slow-reply-is-late',
    'a command is late without a pause or a lost leader',
    pauses,
    '&& wasKept',
    '',
  ]),
  {
    name: 'first-pause-unnoticed',
    breaks: "a command is not late if the pause has begun before its node's first tick",
    edits: [{ file: pauses, from: 'this.#awakeMicros = startMicros;', to: ';' }],
    catcher: 'story',
    story: 'a pause before the first tick makes a write late',
  },
  simulated('waiting-client-is-late', 'any delay makes a command late while its client waits', {
    file: pauses,
    from: hangUp,
    to: 'true',
  }),
  compared('roll-call-skipped', 'a leader trusts the requests that a stalled link delivers', 1, {
    file: 'src/execution/request-receiver.ts',
    from: 'this.#roll.isRecent(turn.nowMicros)',
    to: 'true',
  }),
  simulated('roll-answer-ignored', 'a request cannot become late once its node has sent it', {
    file: 'src/execution/request-stream.ts',
    from: 'request.delay.adopt(mark);',
    to: ';',
  }),
  compared('own-pause-forgotten', 'a frozen node dates a command by the time that it reads it', 1, {
    file: 'src/connection/connection.ts',
    from: 'turn.horizon.arrivalMsOn(this.session.acceptedMs)',
    to: 'turn.nowMs',
  }),
  compared('endless-patience', 'all writes that a node knows at the end of a pause are older', 1, {
    file: 'src/policies/late/delay.ts',
    from: 'earliestMs + patienceMs',
    to: 'Infinity',
  }),
  simulated('conflict-ignored', 'a late command overwrites a newer write', {
    file: execution,
    from: 'refusal = policies.judge(context, request, firstEffect);',
    to: ';',
  }),
  simulated('late-transaction-applies', 'a late transaction overwrites a newer write', {
    file: execution,
    from: 'context.policies.judge(context, request, firstEffect) ?? reply',
    to: 'reply',
  }),
  compared(
    'late-always-dropped',
    'a late release is dropped although nothing has overtaken it',
    1,
    {
      file: writes,
      from: 'Math.max(index, this.#unknownIndex) > late.sinceIndex',
      to: 'true',
    },
  ),
  compared(
    'late-counter-dropped',
    'a late DECR is dropped, which loses a permit',
    1,
    {
      file: rule,
      from: "kindOf(lease) === 'counter'",
      to: 'false',
    },
    'semaphore in a counter',
  ),
  compared(
    'elements-not-separate',
    "another member's write makes a late release fail",
    1,
    {
      file: rule,
      from: 'concernsKey && meanwhile',
      to: 'meanwhile',
    },
    'semaphore',
  ),
  compared(
    'element-conflict-ignored',
    'a late release removes a member that was added again',
    1,
    {
      file: writes,
      from: '[ALL, ...names]',
      to: '[ALL]',
    },
    'semaphore',
  ),
  compared('pipeline-looks-new', 'the rest of a long pipeline is younger than its start', 1, {
    file: 'src/connection/connection.ts',
    from: 'markMs ?? this.#readMs',
    to: 'this.#services.turn.nowMs',
  }),
  compared(
    'repeated-klock-silent',
    'a repeated KLOCK does not count as a write',
    1,
    {
      file: 'src/commands/locks/locks.ts',
      from: 'keyspace.extend(lease, owner, isLater ? expiresAtMs : hold.expiresAtMs)',
      to: 'isLater ? keyspace.extend(lease, owner, expiresAtMs) : hold.token',
    },
    'KUNLOCK',
  ),
  compared('late-pair-conflicts', 'a late PEXPIRE conflicts with the SETNX before it', 1, {
    file: writes,
    from: 'this.#hidden.indexFor(stamp, late, isRelease)',
    to: 'stamp.index',
  }),
  compared('earlier-leader-keys', 'a new leader forgets which keys the last one has written', 1, {
    file: 'src/partition/partition.ts',
    from: 'committed.entryIndex = entry.index;',
    to: 'committed.entryIndex = own ? entry.index : 0;',
  }),
  compared(
    'earlier-leader-elements',
    'a new leader forgets the elements of the last one',
    1,
    {
      file: 'src/policies/hooks.ts',
      from: 'this.#writes?.noteApplied(effect, previous, index);',
      to: ';',
    },
    'semaphore',
  ),
  locked('late-unlock-dropped', 'a renewal overtakes the unlock of a reentrant lock', {
    file: rule,
    from: 'if (unlocksOldHold(change, meanwhile))',
    to: 'if (false)',
  }),
  locked('unlock-ignores-lease', 'a late unlock ends a newer lease', {
    file: holds,
    from: 'isNew(ALL_HOLDS)',
    to: 'false',
  }),
  locked('entry-not-dated', 'a late unlock ends a newer hold in an older hash', {
    file: holds,
    from: 'nameOf(field, from + 1)',
    to: 'nameOf(field, 0)',
  }),
  locked('entry-dates-field', 'a further entry makes the older holds look new', {
    file: holds,
    from: 'nameOf(field, from + 1)',
    to: 'nameOf(field, 1)',
  }),
  locked('reader-dates-hash', 'a reader that joins or leaves makes all holds look new', {
    file: holds,
    from: '!counts.some(joinsOrLeaves)',
    to: 'true',
  }),
  locked('unlock-counts-twice', 'a repeated late unlock ends a newer hold', {
    file: writes,
    from: 'if (unlock !== undefined)',
    to: 'if (false)',
  }),
  locked('outer-unlock-dropped', 'one late unlock uses up all older holds', {
    file: holds,
    from: 'Math.max(to - newCount, 0) + 1',
    to: '1',
  }),
  locked('read-timer-overtakes', 'a renewal overtakes the unlock of a read lock', {
    file: rule,
    from: '!redisson.timesRead(key)',
    to: 'true',
  }),
  locked('new-read-timer-deleted', 'a late unlock deletes the expiry of a newer read hold', {
    file: rule,
    from: 'movedHolds.length > 0',
    to: 'false',
  }),
  compared(
    'earlier-leader-holds',
    'a new leader forgets which holds have begun',
    1,
    {
      file: writes,
      from: 'this.#noteHolds(collection, begunHolds(change), index);',
      to: ';',
    },
    'hash lock',
  ),
  locked('hung-up-client-locks', 'a client that has hung up gets a free lock', {
    file: rule,
    from: 'late.hasHungUp && hasResult',
    to: 'false',
  }),
  locked('hung-up-store-dropped', 'a plain SET is dropped because its client has hung up', {
    file: 'src/policies/verdict/verdict.ts',
    from: 'before === undefined && isAcquired(after)',
    to: 'before === undefined',
  }),
  locked('counter-loses-expiry', 'an increment creates the counter whose SET NX was dropped', {
    file: rule,
    from: 'meanwhile.droppedCreation(change)',
    to: 'false',
  }),
  locked('late-removal-overtakes', 'a late release makes the next late acquisition fail', {
    file: writes,
    from: "late !== undefined && verdictOf(change) === 'removed'",
    to: 'false',
  }),
  {
    name: 'second-late-write-overtakes',
    breaks: 'a late release counts as a write if its acquisition was late too',
    edits: [
      {
        file: writes,
        from: '{ index: stamp.index, ...this.#find(stamp) }',
        to: '(this.#find(stamp) ?? { index: stamp.index })',
      },
    ],
    catcher: 'story',
    story: 'a late release that follows a late acquisition overtakes no rival',
  },
  trusting('lost', 'after a lost attempt'),
  trusting('refused', 'after a refused attempt'),
  trusting('elsewhere', 'obtain-or-extend elsewhere'),
  trusting('same-node', 'obtain-or-extend on the same node'),
  {
    name: 'dropped-entry-undone',
    breaks: 'the unlock for a dropped entry ends the outer hold',
    edits: [{ file: writes, from: 'enteredHolds(change)', to: '[]' }],
    catcher: 'comparison',
    client: 'pooled reentrant',
  },
  compared('slow-failover-ignored', 'a wait for a leader makes no command late', 1, {
    file: pauses,
    from: 'stalledMs > longStallMs',
    to: 'false',
  }),
  ...told('a release is late after a second without a leader', [
    'clock-not-converted',
    "a leader reads a node's date by its own clock",
    'src/policies/late/roll-call.ts',
    'otherMicros + this.#offsetMicros',
    'otherMicros',
  ]),
  ...told('a release is late if its own leader was cut off for a second', [
    'deposed-leader-in-time',
    'a deposed leader repeats an old command as a new one',
    queue,
    'pauses.noteStall(',
    'void (',
  ]),
  ...told('a refusal does not end the wait for a leader', [
    'refusal-is-progress',
    "a former leader's refusal restarts the wait",
    queue,
    'if (isFromLeader)',
    'if (true)',
  ]),
  ...told('a busy leader makes no command late', [
    'overload-is-late',
    'a node takes a busy leader for a lost one',
    'src/base/limits.ts',
    'delayNoticeMs: 200',
    'delayNoticeMs: 1_000',
  ]),
  ...told('a release ignores the writes from before its client could move on', [
    'leader-does-not-date',
    'all writes that a node has missed count',
    'src/execution/request-stream.ts',
    'this.#date(request.delay);',
    ';',
  ]),
  ...told(
    'a leader of the last release gets no date, and keeps its limit',
    [
      'date-for-last-release',
      'a leader of the last release gets a date',
      queue,
      'cluster.runsLastRelease(leaderId)',
      'false',
    ],
    [
      'limit-for-last-release',
      'a leader without dates gets the short limit',
      pauses,
      'this.mayMeetLastRelease ?',
      'false ?',
    ],
  ),
  ...told(
    'a late extension overtakes no release, unless it may be an acquisition',
    [
      'late-extension-overtakes',
      'a late extension makes its release look old',
      writes,
      'client.isLateExtension ?',
      'false ?',
    ],
    [
      'late-extension-hidden',
      'an older extension shortens a late one',
      writes,
      'isRelease ? Math.min',
      'true ? Math.min',
    ],
    [
      'late-obtain-hidden',
      'a script that also takes a free lock counts as an extension',
      rule,
      "intent === 'extend'",
      'true',
    ],
    [
      'late-shortening-hidden',
      'a shorter expiry counts as an extension',
      rule,
      'isKept && !isShortened(change)',
      'isKept',
    ],
    [
      'late-store-hidden',
      'a script that also stores data counts as an extension',
      rule,
      'extended.length < changes.length',
      'false',
    ],
  ),
  ...told(
    'a dropped acquisition reads that the lock was taken',
    [
      'taken-lock-throws',
      'an acquisition gets LATE after a rival has held the lock',
      taken,
      'endIndex > sinceIndex &&',
      'false &&',
    ],
    [
      'uncommitted-release-throws',
      "an acquisition gets LATE until the rival's release is committed",
      taken,
      'last !== undefined',
      'false',
    ],
  ),
  ...told(
    'any other dropped command gets LATE',
    [
      'unseen-lease-reads-nil',
      'an acquisition gets nil for an older lease that its node has missed',
      rule,
      'delay.datedIndex',
      '0',
    ],
    ['set-get-reads-nil', 'a dropped SET NX GET reports success', taken, '|| options.get', ''],
    [
      'plain-set-reads-nil',
      'a dropped SET without NX gets nil',
      taken,
      "options.condition !== 'NX'",
      'false',
    ],
    [
      'any-klock-reads-nil',
      'a dropped KLOCK gets nil with any option',
      taken,
      'isPlain ?',
      'true ?',
    ],
    [
      'inherited-lease-reads-nil',
      'an acquisition gets nil for an older lease whose end a new leader has only learned',
      'src/policies/hooks.ts',
      'else if (previous !== undefined &&',
      'if (previous !== undefined &&',
    ],
    ['own-lease-reads-nil', 'an acquisition gets nil after its own lease', taken, '&& !isOwn', ''],
    [
      'pipeline-reads-older-nil',
      'an acquisition gets nil for a lease that ended before an earlier request of its connection',
      rule,
      '!request.delay.isDropped',
      'false',
    ],
    [
      'old-lease-reads-nil',
      'an acquisition gets nil for a lease from before its delay',
      taken,
      'endIndex > sinceIndex &&',
      '',
    ],
    [
      'counter-reads-nil',
      'the start of a counter gets nil',
      taken,
      "kindOf(lease) !== 'lock'",
      'false',
    ],
    [
      'holder-reads-nil',
      'a repeated KLOCK gets nil although its owner holds the lock',
      taken,
      'findHold(last, owner) === undefined',
      'true',
    ],
  ),
];
