import dns from 'node:dns';
import { afterEach, expect, test, vi } from 'vitest';
import { HostNames } from '../../src/dial/host-name.ts';
import { lookUp, lookupClockMs, setProcessKind } from '../../src/dial/lookup.ts';

/** `getaddrinfo` resolves `127.N` without a name server. It also rejects an empty label. */
const find = (host: string) => lookUp({ host, family: 0, hints: 0 });

const held: (() => void)[] = [];

/** Makes lookups in this process hang, except that of `patched..test`. Returns their names. */
function holdOwnLookups(): readonly string[] {
  const asked: string[] = [];
  vi.spyOn(dns, 'lookup').mockImplementation((...[host, , done]: readonly unknown[]) => {
    asked.push(String(host));
    const answer = () => typeof done === 'function' && done(null, [{ address: '127.0.0.9' }]);
    if (host === 'patched..test') answer();
    else held.push(answer);
  });
  return asked;
}

afterEach(() => {
  for (const answer of held.splice(0)) answer();
  vi.restoreAllMocks();
  setProcessKind(undefined);
});

// This test comes first, because the later ones leave a child process running.
test("the start of the child process doesn't count as the time of a lookup", async () => {
  setProcessKind('command');
  const now = vi.spyOn(performance, 'now').mockReturnValue(0);
  const name = new HostNames(lookUp).get('127.1', 4);
  name.refresh();
  now.mockReturnValue(5_000);
  expect(name.pendingMs).toBe(0);
  await new Promise((resolve) => name.watch(resolve));
  now.mockReturnValue(5_007);
  expect(lookupClockMs()).toBe(7);
});

test('an application uses only its own `dns.lookup`, also while another lookup hangs', async () => {
  const asked = holdOwnLookups();
  void find('dead.test');
  void find('127.1');
  expect(await find('patched..test')).toEqual(['127.0.0.9']);
  expect(asked).toEqual(['dead.test', '127.1', 'patched..test']);
});

test.each(['command', 'server'] as const)('a %s uses none of its own threads', async (kind) => {
  setProcessKind(kind);
  const asked = holdOwnLookups();
  expect(await find('127.1')).toEqual(['127.0.0.1']);
  await expect(find('no..name')).rejects.toMatchObject({
    code: 'ENOTFOUND',
    message: 'getaddrinfo ENOTFOUND no..name',
  });
  expect(asked).toEqual([]);
});
