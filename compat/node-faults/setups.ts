import type { LockClient, LockMode } from '../adapters/lock-client.ts';
import { buildGoDriver, goClient } from '../go/go-client.ts';
import { describePhp, type PhpLock } from '../php/php-client.ts';
import { redlock4Client } from '../redlock4/redlock4-client.ts';
import { redlock5Client } from '../redlock5/redlock5-client.ts';

/** A library, and the way in which an application configures and uses it. */
export interface Setup extends Usage {
  /**
   * The manual recommends `list` and `HAProxy`, which keeps a host on one node. `round robin` is
   * one connection or pool through a balancer that doesn't, and `3 × round robin` lists three.
   * Only `list` uses the Redlock ports.
   */
  readonly addresses: 'list' | 'HAProxy' | 'round robin' | '3 × round robin';
  /** Whether the keys match `--unique-owners`. */
  readonly hasUniqueOwners: boolean;
}

interface Usage {
  readonly name: string;
  readonly client: LockClient;
  readonly mode?: LockMode;
  /** With a database other than 0, a new connection sends nothing until `SELECT` has a reply. */
  readonly db?: number;
  /** Set if the server recognises the library's scripts, and needs no `--unique-owners`. */
  readonly needsNoSetting?: boolean;
  /** Set if the server knows that the library's first release is final. */
  readonly releasesOnce?: boolean;
  /** Set for Symfony, which can't limit its wait, and throws if an idle connection was closed. */
  readonly isPhp?: boolean;
  /** Set if each worker keeps its key, so that its jobs have the same owner. */
  readonly reusesLocks?: boolean;
}

/** The initial time to live with which Symfony acquires a lock, before it sets the real one. */
export const shortInitialTtlMs = 6_000;

/** Returns the setups of the libraries that are installed, and reports the others as skipped. */
export function findSetups(): readonly Setup[] {
  return [...redlockSetups(), ...redsyncSetups(), ...symfonySetups()];
}

function redlockSetups(): readonly Setup[] {
  const ioredisDefaults = { maxRetriesPerRequest: 20 };
  const usages = [
    { name: 'redlock 4', client: redlock4Client(ioredisDefaults) },
    { name: 'redlock 5', client: redlock5Client(ioredisDefaults), releasesOnce: true },
  ];
  return usages.flatMap((usage) =>
    (['list', 'HAProxy', 'round robin', '3 × round robin'] as const).map((addresses) => ({
      ...usage,
      addresses,
      needsNoSetting: true,
      hasUniqueOwners: false,
    })),
  );
}

function redsyncSetups(): readonly Setup[] {
  if (!buildGoDriver()) return [];
  const client = goClient('redsync', 'github.com/go-redsync/redsync/v4');
  const usage = { name: 'redsync', client };
  return [...withAllAddresses(usage), { ...usage, addresses: 'HAProxy', hasUniqueOwners: false }];
}

function symfonySetups(): readonly Setup[] {
  const setups: Setup[] = [];
  describePhp({ name: 'Symfony Lock', debianPackages: ['php-symfony-lock'] }, (clientOf) => {
    const usual = '--initial-ttl=300';
    const usage = (name: string, lock: Partial<PhpLock> = {}): Usage => ({
      name,
      client: clientOf({ id: 'symfony-lock', name, connection: 'predis', args: [usual], ...lock }),
      isPhp: true,
    });
    const short = [`--initial-ttl=${shortInitialTtlMs / 1000}`];
    const reader: Usage = {
      ...usage('Symfony, read and write', { id: 'symfony-shared-lock' }),
      mode: 'read',
    };
    const reused = usage('Symfony, reused lock', { args: [usual, '--reuse'] });
    const onPhpredis = withAllAddresses(usage('Symfony on phpredis', { connection: 'phpredis' }));
    setups.push(
      ...withAllAddresses({ ...usage('Symfony, short initial TTL', { args: short }), db: 1 }),
      ...withAllAddresses(reader),
      ...withAllAddresses({ ...reused, reusesLocks: true }),
      { ...reused, reusesLocks: true, addresses: 'HAProxy', hasUniqueOwners: false },
      {
        ...reader,
        name: `${reader.name}, SELECT`,
        db: 1,
        addresses: 'list',
        hasUniqueOwners: false,
      },
      // After a timeout, phpredis mistakes the late reply for the next one. So it has no timeout,
      // and relies on HAProxy to close the connection.
      ...onPhpredis.filter(({ addresses }) => addresses !== 'list'),
    );
  });
  return setups;
}

function withAllAddresses(usage: Usage): readonly Setup[] {
  return [
    { ...usage, addresses: 'list', hasUniqueOwners: false },
    { ...usage, addresses: 'round robin', hasUniqueOwners: true },
    { ...usage, addresses: 'round robin', hasUniqueOwners: false },
  ];
}
