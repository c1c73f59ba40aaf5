import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { repositoryFolder } from './product.ts';

/** How `slow-dns.js` answers the lookups of one name. */
export interface HostRecord {
  readonly address: string;
  readonly delayMs?: number;
  /** Whether the lookup fails after the delay, as it does if no name server answers. */
  readonly fails?: boolean;
}

/** Returns the variables with which a process takes its host names from `file`. */
export function slowDnsEnvironment(file: string): Readonly<Record<string, string>> {
  const preload = pathToFileURL(join(repositoryFolder(), 'test/harness/slow-dns.js'));
  return { SLOW_DNS: file, NODE_OPTIONS: `--import=${preload}` };
}

export function setHostRecords(file: string, records: Readonly<Record<string, HostRecord>>): void {
  writeFileSync(`${file}.new`, JSON.stringify(records));
  renameSync(`${file}.new`, file);
}
