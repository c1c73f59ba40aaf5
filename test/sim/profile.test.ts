import { expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { Prng } from '../harness/prng.ts';
import { commandOf, parseOptions, profileOptionsOf } from './options.ts';
import { clientKinds, drawProfile, type Profile } from './profile.ts';

function drawClusters(isLong: boolean): readonly Profile[] {
  const draw = (at: number) => drawProfile(new Prng(at + 1), { nodeCount: 3, isLong });
  return Array.from({ length: 2_000 }, (_, at) => draw(at));
}

function shareOf(profiles: readonly Profile[], has: (profile: Profile) => boolean): number {
  return profiles.filter(has).length / profiles.length;
}

test.each([
  ['short', false],
  ['long', true],
])('most %s seeds have the production tick, and most a flawless network', (_, isLong) => {
  const profiles = drawClusters(isLong);
  const isFlawless = ({ network }: Profile) =>
    network.delayMicrosMax <= 30_000 &&
    network.lossOneIn + network.holdBackOneIn + network.duplicateOneIn === 0;
  expect(shareOf(profiles, ({ tickMs }) => tickMs === timing.tickMs)).toBeGreaterThan(0.5);
  expect(shareOf(profiles, isFlawless)).toBeGreaterThan(0.5);
  expect(shareOf(profiles, isFlawless)).toBeLessThan(0.75);
});

test('any two kinds of clients meet as often as chance lets them', () => {
  const profiles = drawClusters(false);
  for (const first of clientKinds) {
    const some = profiles.filter((profile) => profile[first] > 0);
    for (const second of clientKinds.filter((kind) => kind !== first)) {
      const has = (profile: Profile) => profile[second] > 0;
      const difference = Math.abs(shareOf(some, has) - shareOf(profiles, has));
      expect(difference, `${first} and ${second}`).toBeLessThan(0.08);
    }
  }
});

test('given fields replace the drawn ones, and the seed still draws the other knobs', () => {
  const fields = { faults: ['crash'], hasClockTokens: false, knobs: { votesMsMin: 7 } } as const;
  const drawn = drawProfile(new Prng(5), { nodeCount: 1 });
  const profile = drawProfile(new Prng(5), { nodeCount: 1, fields });
  expect(profile.faults).toEqual(['crash']);
  expect(profile.knobs).toEqual({ ...drawn.knobs, votesMsMin: 7 });
});

test.each([[[]], [['--long', '--nodes', '5']], [['--late-locks']]])(
  'the printed command repeats a seed of a search with %j',
  (flags) => {
    const search = parseOptions([...flags, '--seeds', '100', '--jobs', '2']);
    const [, args = ''] = commandOf(42, search).split(' -- ');
    const again = parseOptions(args.split(' '));
    expect([again.seed, again.seeds]).toEqual([42, 1]);
    expect(profileOptionsOf(again)).toEqual(profileOptionsOf(search));
  },
);

test.each([
  ['--redlock --partial', '--redlock excludes --partial'],
  ['--redlock --nodes 1', '--redlock needs 3 or 5 nodes'],
  ['--nodes 0', '--nodes is 1, 3 or 5'],
])('%s is refused', (flags, message) => {
  expect(() => parseOptions(flags.split(' '))).toThrow(message);
});
