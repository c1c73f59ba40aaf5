import type { Edit, Mutant } from './mutant.ts';

const doctor = 'src/doctor/doctor.ts';
const examination = 'src/doctor/examination.ts';
const guard = 'src/doctor/guard.ts';
const reporter = 'src/doctor/reporter.ts';

function mutant(name: string, breaks: string, edit: Edit, nodes = 1): Mutant {
  return { name, breaks, edits: [edit], nodes, catcher: 'careless' };
}

/** Mutants for the rules of the doctor and of `--guard-locks`. */
export const doctorMutants: readonly Mutant[] = [
  mutant(
    'uncommitted-lapse-ignored',
    'the guard ignores a lapse that is not committed yet',
    { file: 'src/keyspace/keyspace.ts', from: 'this.watcher?.leaseExpired(lease);', to: ';' },
    3,
  ),
  mutant(
    'followers-forget-lapses',
    'only the leader that expired a lease remembers its lapse',
    { file: doctor, from: 'this.leaseExpired(lease, isShared);', to: ';' },
    3,
  ),
  mutant('forced-lease-forgotten', 'a lease that KFORCE ends leaves no lapse', {
    file: examination,
    from: "report.victim(seen.lease, 'forced');",
    to: ';',
  }),
  mutant('guard-keeps-own-lease', 'a settled lapse withholds the next DEL of its client', {
    file: reporter,
    from: "isReleased: change === 'release',",
    to: 'isReleased: false,',
  }),
  mutant('extension-settles-lapse', 'a withheld extension lets the DEL after it through', {
    file: reporter,
    from: "isReleased: change === 'release',",
    to: 'isReleased: true,',
  }),
  mutant('guard-keeps-endless-lease', 'the guard protects a lease without an expiry', {
    file: guard,
    from: 'expiresAtMs !== NEVER && ',
    to: '',
  }),
  mutant('guard-allows-set', 'the guard lets a late SET XX replace a lease', {
    file: guard,
    from: 'suspicion === undefined && isFromHolder(',
    to: 'suspicion !== undefined || isFromHolder(',
  }),
  mutant('taking-unreported', 'a lock that a late holder takes away is not reported', {
    file: examination,
    from: 'report.taken(lapse, lease, change);',
    to: 'report.settled(lapse);',
  }),
  mutant('late-script-unreported', 'a late release that compares the owner is not reported', {
    file: examination,
    from: 'report.late(lapse, intent);',
    to: 'report.settled(lapse);',
  }),
  mutant('expiry-reported', 'a throttle is reported when it is refused after an expiry', {
    file: examination,
    from: 'lapse.wasRefused = true;',
    to: "report.late(lapse, 'check');",
  }),
  mutant('cache-fill-reported', 'a cache that is filled with SET NX counts as a lock', {
    file: doctor,
    from: 'this.recent.hasRead(this.#work.caller, key, 0, this.#keyspace.nowMs)',
    to: 'false',
  }),
  mutant('overlap-without-successor', 'every late holder counts as an overlap', {
    file: reporter,
    from: 'next !== undefined && isExclusive',
    to: 'true',
  }),
  mutant(
    'failover-reported',
    'a request that a failover has delayed is reported',
    {
      file: 'src/doctor/recent-requests.ts',
      from: 'nowMs - untilMs <= limits.retryMsMax',
      to: 'false',
    },
    3,
  ),
];
