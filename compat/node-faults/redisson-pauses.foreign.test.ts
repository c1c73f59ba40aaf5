import { describe } from 'vitest';
import { lacks } from '../../test/harness/requirements.ts';
import { buildJavaDriver } from '../java/java-client.ts';
import { findRedissonSynchronizers } from './contenders.ts';
import { canPause, type Pause, testPauses } from './pause-suite.ts';

const canRun = canPause && !lacks('redis') && buildJavaDriver();

/* These wait for every reply, even on a busy machine, so no timeout hides a lost release. */
describe.skipIf(!canRun)("Redisson's other locks with a timeout of 30 s", () => {
  testPauses(canRun ? findRedissonSynchronizers(30_000) : [], { pauses: pausesOf([4.2, 4.5]) });
});

/* These time out. During the longer pauses, HAProxy also moves them to another node. */
describe.skipIf(!canRun)("Redisson's other locks with a timeout of 5 s", () => {
  const contenders = canRun ? findRedissonSynchronizers(5_000) : [];
  testPauses(contenders, { pauses: pausesOf([7, 15]), comparesWithRedis: true });
});

function pausesOf(lengths: readonly number[]): readonly Pause[] {
  return lengths.flatMap((seconds): Pause[] => [
    { role: 'a follower', seconds },
    { role: 'the leader', seconds },
  ]);
}
