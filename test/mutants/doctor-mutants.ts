import type { Edit, Mutant } from './mutant.ts';

const examination = 'src/policies/doctor/examination.ts';
const guard = 'src/policies/guard/guard.ts';
const learner = 'src/policies/guard/guard-learner.ts';
const record = 'src/policies/guard/guard-record.ts';
const reporter = 'src/policies/doctor/reporter.ts';

function mutant(name: string, breaks: string, edit: Edit, nodes = 1): Mutant {
  return { name, breaks, edits: [edit], nodes, catcher: 'careless' };
}

const guardMutants: readonly Mutant[] = [
  mutant('guard-blocks-extension', 'promise 1: the guard blocks the longer expiry of a suspect', {
    file: guard,
    from: "change === undefined || change === 'extend'",
    to: 'change === undefined',
  }),
  mutant(
    'guard-refuses-holder',
    'promise 1: the guard refuses a SET XX from the pool of the holder',
    {
      file: guard,
      from: '!hasOwnName(sender) && !hasOption(call, /^xx$/i)',
      to: 'true',
    },
  ),
  mutant('suspect-never-spent', 'promise 2: an expired lease prolongs any number of later ones', {
    file: guard,
    from: '{ ...each, protects: token }',
    to: 'each',
  }),
  mutant(
    'blocked-lease-suspected',
    'promise 2: a lease whose release was blocked leaves a suspect',
    {
      file: learner,
      from: "release === 'blocked' ? NEVER_BLOCKED : UNBOUND",
      to: 'UNBOUND',
    },
  ),
  mutant('shortened-lease-suspected', 'promise 2: a shortened lease leaves a suspect', {
    file: learner,
    from: "if (release === 'shortened')",
    to: 'if (false)',
  }),
  {
    name: 'suspects-in-memory',
    breaks: 'promise 3: a process knows only the suspects that it has recorded',
    edits: [
      {
        file: record,
        from: 'const suspects = record.suspects.slice(',
        to: '(keyspace.wrote ??= {})[key] = true; const suspects = record.suspects.slice(',
      },
      {
        file: record,
        from: 'if (stored === undefined) return NO_RECORD;',
        to: 'if (stored === undefined || !keyspace.wrote?.[key]) return NO_RECORD;',
      },
    ],
    nodes: 1,
    catcher: 'careless',
  },
  mutant('handovers-ignored', 'promise 4: the guard never learns that leases are handed over', {
    file: record,
    from: 'if (clients + connections === 0)',
    to: 'if (true)',
  }),
  mutant('one-handover-suffices', 'promise 4: a single DEL switches the guard off', {
    file: 'src/policies/doctor/habits.ts',
    from: 'const regularWeight = 12;',
    to: 'const regularWeight = 8;',
  }),
  mutant('expiry-forgotten', 'an expired lease leaves no suspect', {
    file: 'src/policies/hooks.ts',
    from: 'this.guard.leaseExpired(current, lease);',
    to: ';',
  }),
  mutant('forced-lease-forgotten', 'a lease that KFORCE ends leaves no suspect', {
    file: guard,
    from: 'return this.leaseExpired(keyspace, { ...lease, expiresAtMs: keyspace.nowMs });',
    to: 'return;',
  }),
  mutant('guard-keeps-endless-lease', 'the guard protects a lease without an expiry', {
    file: guard,
    from: 'if (lease.expiresAtMs === NEVER)',
    to: 'if (false)',
  }),
  mutant('guard-allows-set', 'the guard lets a SET XX replace the lease of another client', {
    file: guard,
    from: 'if (isBlindOverwrite(call, intrusion))',
    to: 'if (false)',
  }),
];

/** Mutants for the rules of the doctor and of `--guard-locks`. */
export const doctorMutants: readonly Mutant[] = [
  ...guardMutants.map((each): Mutant => ({ ...each, profile: { isGuarded: true } })),
  mutant('taking-unreported', 'a lock that a late holder takes away is not reported', {
    file: examination,
    from: 'report.taken(suspicion, lease, change);',
    to: 'report.settled(suspicion.lapse);',
  }),
  mutant('late-script-unreported', 'a late release that compares the owner is not reported', {
    file: examination,
    from: 'this.#report.lapsed(suspicionOfNamed(this, lapse), intent);',
    to: 'this.#report.settled(lapse);',
  }),
  mutant('guess-is-serious', 'every suspicion counts as proof', {
    file: 'src/policies/doctor/suspicion.ts',
    from: 'isProven: isLateHolder && isRemoved && isOtherClient',
    to: 'isProven: true',
  }),
  mutant('overlap-without-successor', 'every late holder counts as an overlap', {
    file: reporter,
    from: 'next !== undefined && hasOneHolder',
    to: 'true',
  }),
  {
    ...mutant(
      'failover-reported',
      'a request that a failover has delayed is reported',
      {
        file: reporter,
        from: 'this.#hasArrivedInTime(lapse) || this.#mayBeDelayed(lapse)',
        to: 'false',
      },
      3,
    ),
    profile: { faults: ['pause', 'one-way'], faultEveryMs: 1_000, thinkMs: 150 },
  },
];
