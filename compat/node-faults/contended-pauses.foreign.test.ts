import { describe } from 'vitest';
import { numberFromEnvironment } from '../../test/seed.ts';
import { findContenders } from './contenders.ts';
import { canPause, type Pause, testPauses } from './pause-suite.ts';

const allLibraries = 'redlock,redsync,symfony,redis-py,redisson';
const libraries = (process.env.COMPAT_LIBRARIES ?? allLibraries).split(',');
const contenders = canPause ? findContenders(libraries) : [];

/* After 4.2 s, commands are late, but their clients are still waiting. */
describe.skipIf(contenders.length === 0)('contended locks behind HAProxy', () => {
  testPauses(contenders, { pauses: pausesOf('4.2,10') });
});

/*
 * A client leaves its release in the frozen node, continues through another one, and acquires again
 * with the same owner. The old release must not end the new lease when the node resumes.
 */
describe.skipIf(contenders.length === 0)('contended locks with round robin', () => {
  testPauses(contenders, { pauses: pausesOf('7,10'), isRoundRobin: true });
});

function pausesOf(usualSeconds: string): readonly Pause[] {
  const lengths = (process.env.COMPAT_PAUSE_SECONDS ?? usualSeconds).split(',').map(Number);
  return Array.from({ length: numberFromEnvironment('COMPAT_PAUSES', 4) }, (_, at) => ({
    role: at % 2 === 0 ? 'a follower' : 'the leader',
    seconds: lengths[Math.floor(at / 2) % lengths.length] ?? 0,
  }));
}
