/*
 * A standby waits for as long as its leader is healthy, so its wait is no sign of trouble. The
 * owner states that a client is a candidate in an election, because the nodes of every release pass
 * an owner on unchanged. `client/owners.ts` generates both forms.
 */

const candidateOwner = /:election-candidate:|:[\da-f-]{36}:value\(/;

export function isCandidate(owner: string | undefined): boolean {
  return owner !== undefined && candidateOwner.test(owner);
}
