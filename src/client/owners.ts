import { runtime } from './runtime.ts';

/*
 * A generated owner consists of the client's name and a UUID. A suffix carries what must change in
 * the same step as the holder; `base/minimum-hold.ts` has another one.
 */

export function generateOwner(clientName: string): string {
  return `${clientName}:${runtime.uuid()}`;
}

/**
 * The server recognizes both forms (`base/candidate.ts`). The closing parenthesis keeps a value
 * from looking like another suffix.
 */
export function generateCandidateOwner(clientName: string, value: string | undefined): string {
  if (value === undefined) return generateOwner(`${clientName}:election-candidate`);
  return `${generateOwner(clientName)}:value(${value})`;
}

/** Returns the value that the leader of an election has published. */
export function findValue(owner: string | null): string | undefined {
  return /:[\da-f-]{36}:value\((.*)\)$/s.exec(owner ?? '')?.[1];
}

/** No process extends or releases a lease of such an owner, so another one may take it over. */
export function ownerInTransit(owner: string): string {
  return `${owner}:in-transit`;
}

export function isInTransit(owner: string): boolean {
  return /:[\da-f-]{36}:in-transit$/.test(owner);
}
