import { describe, expect, test } from 'vitest';
import { type Hold, Holds } from './holds.ts';
import { isReleaseInDoubt, type Sent } from './traffic.ts';

describe('the checker of holds', () => {
  const holdOf = (token: number, more: Partial<Hold> = {}): Hold => ({
    names: ['a'],
    owner: `owner-${token}`,
    token,
    mode: 'exclusive',
    mayContinue: false,
    isTrusted: () => true,
    ...more,
  });
  const reader = { mode: 'shared' } as const;
  const permit = { mode: 2 } as const;

  function violationsOf(when: 'together' | 'in turn', all: readonly Hold[]): readonly string[] {
    const holds = new Holds();
    for (const hold of all) {
      holds.begin(hold, when === 'together' ? 0 : holds.tokenOf(hold.names));
      if (when === 'in turn') holds.end(hold);
    }
    return holds.violations;
  }

  test.for([
    ['two writers', [holdOf(1), holdOf(2)]],
    ['a writer and a reader', [holdOf(1), holdOf(2, reader)]],
    ['a reader and a writer', [holdOf(1, reader), holdOf(2)]],
    ['too many permits', [holdOf(1, permit), holdOf(2, permit), holdOf(3, permit)]],
    ['leases that share one name', [holdOf(1), holdOf(2, { names: ['b', 'a'] })]],
  ] as const)('rejects an overlap of %s', ([, holds]) => {
    expect(violationsOf('together', holds)).toEqual([expect.stringContaining('an overlap')]);
  });

  test.for([
    ['a smaller token', [holdOf(2), holdOf(1)]],
    ['the same token', [holdOf(1), holdOf(1)]],
    ["a writer's token for a reader", [holdOf(1), holdOf(1, reader)]],
    ['a smaller token for a later permit', [holdOf(2, permit), holdOf(1, permit)]],
    ['a lease that continues after another one', [holdOf(2), holdOf(1, { mayContinue: true })]],
  ] as const)('rejects %s', ([, holds]) => {
    expect(violationsOf('in turn', holds)).toContainEqual(expect.stringContaining(': a token'));
  });

  test('accepts readers with one token, permits in any order, and a lost lease', () => {
    expect(violationsOf('together', [holdOf(1, reader), holdOf(1, reader)])).toEqual([]);
    expect(violationsOf('together', [holdOf(2, permit), holdOf(1, permit)])).toEqual([]);
    expect(violationsOf('together', [holdOf(1, { isTrusted: () => false }), holdOf(2)])).toEqual(
      [],
    );
  });
});

describe('a release', () => {
  const [open, ended] = [{ isOpen: true }, { isOpen: false }];
  const sent =
    (command: string) =>
    (outcome: Sent['outcome'], connection = open): Sent => ({
      words: [command],
      connection,
      sentMs: 0,
      outcome,
    });
  const [lock, unlock] = [sent('KLOCK'), sent('KUNLOCK')];

  test.for([
    ['was never sent', [lock('queued', ended)]],
    ['was confirmed after the grant', [lock('answered', ended), unlock('answered')]],
    ['has followed the wait', [lock('queued', ended), unlock('answered', ended)]],
    ['can still follow the wait', [lock('queued'), unlock('answered', ended)]],
    ['belongs to an earlier lease', [lock('answered'), unlock('answered'), lock('failed', ended)]],
  ] as const)('excuses no lease if it %s', ([, commands]) => {
    expect(isReleaseInDoubt(commands)).toBe(false);
  });

  test.for([
    ['was never confirmed', [lock('answered'), unlock('failed')]],
    ['may have overtaken the acquisition', [lock('failed', ended), unlock('answered')]],
  ] as const)('is in doubt if it %s', ([, commands]) => {
    expect(isReleaseInDoubt(commands)).toBe(true);
  });
});
