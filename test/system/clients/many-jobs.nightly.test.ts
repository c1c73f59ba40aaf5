import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { TestAuthority } from '../../harness/certificates.ts';
import { elapse } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { Holds } from '../crowd/holds.ts';

const jobCount = 5_000;
const lockCount = 500;
const jobMs = 20;

/** Longer than the test, so that a lease that is left behind can't expire. */
const ttlMs = 600_000;

/** The smallest user of docs/operate/users.md. The default user is for the harness. */
const users = `user default on nopass ~* &* +@all
user orders on >secret ~orders:* +klock +kextend +kunlock +kget +cluster|slots
`;

const authority = new TestAuthority();
let group: NodeGroup;

beforeAll(async () => {
  const { cert, key } = authority.issue('node');
  const usersFile = join(authority.folder, 'users.acl');
  writeFileSync(usersFile, users, { mode: 0o600 });
  const files = ['--tls-cert-file', cert, '--tls-key-file', key, '--aclfile', usersFile];
  group = await NodeGroup.start({
    partitionCount: 1,
    args: [...files, '--tls-ca-cert-file', authority.cert, '--tls-auth-clients', 'no'],
    flagsOf: (sparePort) => ['--tls-port', String(sparePort)],
  });
});

afterAll(async () => {
  await group.stop();
  authority.remove();
});

test('5,000 jobs of one client run with TLS and a login while the leader is killed', async () => {
  const client = new FencepostClient({
    nodes: group.ids.map((id) => ({ port: group.sparePortOf(id) })),
    tls: { ca: readFileSync(authority.cert) },
    username: 'orders',
    password: 'secret',
  });
  const witness = new FencepostClient({
    nodes: group.ids.map((id) => ({ port: group.portOf(id) })),
  });
  onTestFinished(() => client.close());
  onTestFinished(() => witness.close());
  const unrelated = await client.acquire('orders:unrelated', { ttlMs: 10_000, waitMs: 30_000 });
  await expect(client.call('KLOCKS')).rejects.toMatchObject({ code: 'NOPERM' });
  const leader = await group.leader();

  const holds = new Holds();
  let doneCount = 0;
  let killed: Promise<number> | undefined;
  const runJob = async (name: string): Promise<void> => {
    const tokenBefore = holds.tokenOf([name]);
    await client.using(name, { ttlMs, waitMs: 120_000 }, async ({ owner, token }) => {
      const lease = { names: [name], owner, token, mode: 'exclusive' } as const;
      const hold = { ...lease, mayContinue: false, isTrusted: () => true };
      holds.begin(hold, tokenBefore);
      await elapse(jobMs);
      holds.end(hold);
    });
    doneCount += 1;
    if (doneCount === jobCount / 5) killed = group.inject('killed', leader).then(() => doneCount);
  };
  const jobs = Array.from({ length: jobCount }, (_, at) => runJob(`orders:${at % lockCount}`));
  const results = await Promise.allSettled(jobs);

  const failures = results.flatMap((job) => (job.status === 'rejected' ? String(job.reason) : []));
  expect(failures).toEqual([]);
  expect(holds.violations).toEqual([]);
  expect(await killed, 'the jobs that were done when the leader died').toBeLessThan(jobCount);
  expect(await group.leader()).not.toBe(leader);

  // A whole time to live passes, so the lock has needed an extension by the new leader.
  await eventually('the unrelated lock is extended', 60_000, async () => {
    const [holder] = (await witness.get(unrelated.name))?.holders ?? [];
    expect(holder?.token).toBe(unrelated.token);
    return (holder?.heldMs ?? 0) > 10_000 || undefined;
  });
  expect(unrelated.signal.aborted).toBe(false);
  expect(await unrelated.release()).toBe(true);
  await expect.poll(() => witness.call('KLOCKS', 0, 'COUNT', 10_000)).toEqual(['0', []]);
}, 300_000);
