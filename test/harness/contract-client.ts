import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Redis } from 'ioredis';
import { repositoryFolder } from './product.ts';

export interface ContractLease {
  readonly token: number;
  readonly signal: AbortSignal;
  isLost(): boolean;
}

export interface ContractLocks {
  using<Result>(
    name: string,
    times: { readonly ttlMs?: number; readonly waitMs?: number },
    job: (lease: ContractLease) => Result | Promise<Result>,
  ): Promise<Result>;
}

/** Creates the client that the contract's page prints. */
export async function contractClientOn(redis: Redis, subscriber: Redis): Promise<ContractLocks> {
  const page = readFileSync(join(repositoryFolder(), 'docs/design/lock-contract.md'), 'utf8');
  const code = /^```js\n(.*?)^```/ms.exec(page)?.[1] ?? '';
  const { Locks } = await import(`data:text/javascript,${encodeURIComponent(code)}`);
  return new Locks(redis, subscriber);
}
