import { beforeEach, expect, test, vi } from 'vitest';
import { type Candidate, elect, observe } from '../../src/client/election.ts';
import { ReplyError } from '../../src/client/errors.ts';
import { Lease } from '../../src/client/lease.ts';
import { HeldLock } from '../../src/client/lock.ts';
import type { Nodes } from '../../src/client/routing/nodes.ts';

beforeEach(() => {
  vi.useFakeTimers();
  return () => void vi.useRealTimers();
});

const ttlMs = 3_000;
const token = 7;

/** Returns a held lock, the commands that it sends, and the source of their replies. */
function hold() {
  const sent: unknown[] = [];
  const reply = vi.fn(async () => token);
  const request = async ([name]: readonly unknown[]) => {
    sent.push(name);
    return { sentAtMs: performance.now(), reply: await reply() };
  };
  const options = { owner: 'me', isOwnerChosen: false, ttlMs, holdMsMin: 0, mode: [] };
  const lease = new Lease({ request } as unknown as Nodes, {
    ...options,
    names: ['k'],
    ownerPrefix: '',
  });
  const grant = { kind: 'grant', token, sentAtMs: performance.now() } as const;
  const lock = new HeldLock({ lease, grant, maxHoldMs: Infinity, onEnd: () => undefined });
  return { lock, sent, reply };
}

test('a lock outlasts a refused extension', async () => {
  const { lock, reply } = hold();
  reply.mockRejectedValueOnce(new ReplyError('OOM'));
  await vi.advanceTimersByTimeAsync(2 * ttlMs);
  expect(lock.trustedMs).toBeGreaterThan(0);
});

test('a lock without extensions is lost before it expires, and names the refusal', async () => {
  const { lock, reply } = hold();
  const cause = new ReplyError('WRONGPASS');
  reply.mockRejectedValueOnce(cause).mockRejectedValue(new Error('no reply'));
  await vi.advanceTimersByTimeAsync(ttlMs - 1);
  expect(lock.signal.reason).toMatchObject({ reason: 'unconfirmed', cause });
});

test('an extension that is confirmed after the release is the last one', async () => {
  const { lock, sent, reply } = hold();
  reply.mockImplementationOnce(() => lock.release().then(() => token));
  await vi.advanceTimersByTimeAsync(2 * ttlMs);
  expect([sent, lock.trustedMs, lock.signal.aborted]).toEqual([['KEXTEND', 'KUNLOCK'], 0, false]);
});

test('a leader that resigns releases its lock, although its work then throws', async () => {
  const { lock, sent } = hold();
  const canceller = new AbortController();
  const onLost = vi.fn();
  const onElected = (): void => {
    canceller.abort();
    lock.signal.throwIfAborted();
  };
  const client = { acquire: async () => lock } as unknown as Candidate;
  const election = elect(client, 'k', { signal: canceller.signal, onElected, onLost });
  await vi.advanceTimersByTimeAsync(ttlMs);
  await election;
  expect(onLost.mock.calls).toMatchObject([[{ reason: 'closed' }]]);
  expect(sent).toEqual(['KUNLOCK']);
});

test('an observer reports a new leader that has the token of the old one', async () => {
  const owners = ['first', 'first', 'second'];
  const client = { get: async () => ({ owner: owners.shift(), token }) } as unknown as Candidate;
  const leaders = observe(client, 'k', undefined, {});
  const seen = Promise.all([leaders.next(), leaders.next()]);
  await vi.advanceTimersByTimeAsync(2_000);
  expect((await seen).map(({ value }) => value?.owner)).toEqual(['first', 'second']);
});
