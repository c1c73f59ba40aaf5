import { expect, test } from 'vitest';
import { seedOf } from '../seed.ts';
import { runUserStarts } from './user-starts.ts';

const firstSeed = seedOf(1);

test.each(Array.from({ length: 10 }, (_, at) => firstSeed + at))(
  'starts with edited and outdated users files follow the model (seed %i)',
  (seed) => expect(runUserStarts(seed)).resolves.toBeUndefined(),
);
