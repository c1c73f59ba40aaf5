import { classes } from './classes.ts';
import { connectionMutants } from './connection-mutants.ts';
import { containmentMutants } from './containment-mutants.ts';
import { doctorMutants } from './doctor-mutants.ts';
import { electionMutants } from './election-mutants.ts';
import { forwardingMutants } from './forwarding-mutants.ts';
import { healthMutants } from './health-mutants.ts';
import { heartbeatMutants } from './heartbeat-mutants.ts';
import { lateMutants } from './late-mutants.ts';
import { leaseMutants } from './lease-mutants.ts';
import { logMutants } from './log-mutants.ts';
import { membershipMutants } from './membership-mutants.ts';
import type { Mutant } from './mutant.ts';
import { nodeMutants } from './node-mutants.ts';
import { rollbackMutants } from './rollback-mutants.ts';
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
  ...voteMutants,
  ...lateMutants,
  ...heartbeatMutants,
  ...rollbackMutants,
  ...healthMutants,
  ...doctorMutants,
  ...containmentMutants,
];

/** The mutants that represent a class of bugs, in the order of the classes. */
export const classMutants: readonly Mutant[] = classes.flatMap(({ id }) =>
  mutants
    .filter(({ classId }) => classId === id)
    .toSorted((left, right) => (left.name < right.name ? -1 : 1)),
);
