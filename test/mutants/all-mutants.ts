import { asyncWaitMutants } from './async-wait-mutants.ts';
import { classes } from './classes.ts';
import { clientMutants } from './client-mutants.ts';
import { clockMutants } from './clock-mutants.ts';
import { connectionMutants } from './connection-mutants.ts';
import { containmentMutants } from './containment-mutants.ts';
import { copyMutants } from './copy-mutants.ts';
import { departureMutants } from './departure-mutants.ts';
import { divergenceMutants } from './divergence-mutants.ts';
import { doctorMutants } from './doctor-mutants.ts';
import { electionMutants } from './election-mutants.ts';
import { forwardingMutants } from './forwarding-mutants.ts';
import { healthMutants } from './health-mutants.ts';
import { heartbeatMutants } from './heartbeat-mutants.ts';
import { lateMutants } from './late-mutants.ts';
import { leaseMutants } from './lease-mutants.ts';
import { logMutants } from './log-mutants.ts';
import { loginMutants } from './login-mutants.ts';
import { membershipMutants } from './membership-mutants.ts';
import type { Mutant } from './mutant.ts';
import { nodeMutants } from './node-mutants.ts';
import { pollerMutants } from './poller-mutants.ts';
import { queueMutants } from './queue-mutants.ts';
import { recoveryMutants } from './recovery-mutants.ts';
import { rollbackMutants } from './rollback-mutants.ts';
import { successionMutants } from './succession-mutants.ts';
import { tokenMutants } from './token-mutants.ts';
import { voteMutants } from './vote-mutants.ts';

export const mutants: readonly Mutant[] = [
  ...electionMutants,
  ...logMutants,
  ...membershipMutants,
  ...leaseMutants,
  ...tokenMutants,
  ...nodeMutants,
  ...forwardingMutants,
  ...connectionMutants,
  ...loginMutants,
  ...asyncWaitMutants,
  ...queueMutants,
  ...clientMutants,
  ...voteMutants,
  ...lateMutants,
  ...heartbeatMutants,
  ...rollbackMutants,
  ...healthMutants,
  ...divergenceMutants,
  ...successionMutants,
  ...recoveryMutants,
  ...copyMutants,
  ...departureMutants,
  ...pollerMutants,
  ...clockMutants,
  ...doctorMutants,
  ...containmentMutants,
];

/** The mutants that represent a class of bugs, in the order of the classes. */
export const classMutants: readonly Mutant[] = classes.flatMap(({ id }) =>
  mutants
    .filter(({ classId }) => classId === id)
    .toSorted((left, right) => (left.name < right.name ? -1 : 1)),
);

/**
 * The mutants that break a single rule. Random tests of the Raft core alone must catch all mutants
 * of that core, also those of a class. A rule whose violation they rarely catch has a unit test
 * instead of a mutant, such as AppendEntries 5 in Figure 3.1.
 */
export const ruleMutants: readonly Mutant[] = mutants.flatMap((mutant): readonly Mutant[] => {
  // Replicas never lose their disks in the tests of the core, which B32 and the copies need.
  const isInCore = mutant.edits.every(({ file }) => file.startsWith('src/raft/'));
  const needsLoss = mutant.name === 'B32' || mutant.catcher === 'copies';
  if (isInCore && !needsLoss) return [{ ...mutant, catcher: 'core' }];
  return mutant.classId === undefined ? [mutant] : [];
});
