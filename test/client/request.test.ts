import { beforeEach, expect, test, vi } from 'vitest';
import { replyErrorOf } from '../../src/client/errors.ts';
import type { Link } from '../../src/client/routing/link.ts';
import { type Copy, PendingRequest, type RequestHost } from '../../src/client/routing/request.ts';

/* Which copy of a wait may end it. Each case begins at 100 ms, with a copy sent at 50 ms. */

beforeEach(() => {
  vi.useFakeTimers();
  vi.advanceTimersByTime(100);
  return () => void vi.useRealTimers();
});

const results = {
  token: { reply: 7 },
  'stale token': { reply: 7 },
  refusal: { reply: null },
  'temporary error': { failure: replyErrorOf('CLUSTERDOWN no leader') },
  'permanent error': { failure: replyErrorOf('ERR too many clients are waiting') },
} as const;

const others = {
  none: undefined,
  'a newer wait on a working link': { sentAtMs: 60, waitId: 1, isWorking: true },
  'a newer wait on a silent link': { sentAtMs: 60, waitId: 1, isWorking: false },
  'an older wait on a working link': { sentAtMs: 40, waitId: 1, isWorking: true },
  'an older wait on a silent link': { sentAtMs: 40, waitId: 1, isWorking: false },
  'a newer copy without a wait': { sentAtMs: 60, waitId: 0, isWorking: true },
} as const;

function begin(other: keyof typeof others, isStale = false) {
  const wait = { endMs: 1_000, wasSent: true, onQueued() {}, isStale: () => isStale };
  const host = { addPrefix: (words) => words } as RequestHost;
  const request = new PendingRequest([], { key: 'k', limitMs: 1_000, wait }, host);
  const copyOf = ({ sentAtMs = 50, waitId = 1, isWorking = true }): Copy => {
    return {
      request,
      link: { isWorking } as Link,
      sentAtMs,
      waitId,
      isFinal: false,
      isQueued: false,
      mayBeEarly: false,
    };
  };
  if (others[other] !== undefined) request.addCopy(copyOf(others[other]));
  return { request, copyOf };
}

test.for([
  ['none', []],
  ['an older wait on a silent link', []],
  ['a newer copy without a wait', []],
  ['a newer wait on a working link', ['stale token', 'refusal', 'permanent error']],
  ['a newer wait on a silent link', ['stale token', 'refusal', 'permanent error']],
  ['an older wait on a working link', ['stale token', 'refusal', 'permanent error']],
] as const)('if the other copy is %s, a request ignores %j', ([other, expected]) => {
  const ignored = Object.entries(results).filter(([name, result]) => {
    const { request, copyOf } = begin(other, name === 'stale token');
    return !request.heeds(copyOf({}), result);
  });
  expect(ignored.map(([name]) => name)).toEqual(expected);
});

test.for([
  { sentAtMs: 99, wasQueued: false, counts: false },
  { sentAtMs: 101, wasQueued: false, counts: true },
  { sentAtMs: 101, wasQueued: true, counts: false },
])(
  'a second error counts: $counts, if its copy is from $sentAtMs ms and one was queued: $wasQueued',
  ({ sentAtMs, wasQueued, counts }) => {
    const { request, copyOf } = begin('a newer wait on a working link');
    const error = results['permanent error'];
    expect(request.heeds(copyOf({}), error)).toBe(false);
    vi.advanceTimersByTime(100);
    if (wasQueued) request.noteQueued(copyOf({}));
    expect(request.heeds(copyOf({ sentAtMs }), error)).toBe(counts);
  },
);
