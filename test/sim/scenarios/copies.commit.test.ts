import { expect, test } from 'vitest';
import { seedOf } from '../../seed.ts';
import { runCopies } from './copies.ts';

const firstSeed = seedOf(1);

test.each(Array.from({ length: 8 }, (_, at) => firstSeed + at))(
  'copies and lagging nodes never grant a lease that they have lost (seed %i)',
  (seed) => expect(runCopies(seed)).resolves.toBeUndefined(),
);
