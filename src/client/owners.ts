import { isCandidate } from '../base/candidate.ts';
import { badOption } from './options/option-values.ts';
import { runtime } from './runtime.ts';

/*
 * A generated owner consists of the client's name and process, an optional label and a UUID. A
 * suffix carries what must change in the same step as the holder; `base/minimum-hold.ts` has
 * another one.
 */

/** The label precedes the UUID, because all releases expect the marks directly after that. */
export function ownerPrefixOf(clientName: string, label: string | undefined): string {
  if (label === undefined) return clientName;
  const mark = `label(${label})`;
  if (isCandidate(mark))
    throw badOption("label can't contain the owner of an election's candidate");
  return `${clientName}:${mark}`;
}

export function generateOwner(prefix: string): string {
  return `${prefix}:${runtime.uuid()}`;
}

/**
 * The server recognizes both forms (`base/candidate.ts`). The closing parenthesis keeps a value
 * from looking like another suffix.
 */
export function generateCandidateOwner(prefix: string, value: string | undefined): string {
  if (value === undefined) return generateOwner(`${prefix}:election-candidate`);
  return `${generateOwner(prefix)}:value(${value})`;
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
