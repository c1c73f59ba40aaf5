import { expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { termOf } from '../../src/raft/types.ts';
import { Driver } from '../raft/replica-driver.ts';

const heard = { kind: 'heartbeat-reply', term: termOf(1), readId: 0 } as const;

/**
 * The node checks its groups at every tenth tick, in the same call as the tick. The group resets
 * its record of active followers at every tenth tick as well. If both happen at the same tick, a
 * follower that answers every heartbeat must still count as active. Otherwise, learners are never
 * promoted and leadership never moves until the leader changes.
 */
test.each(Array.from({ length: timing.maintenanceTicks }, (_, at) => at))(
  'a follower that answers is active at each check of the node, %i ticks after the election',
  (phase) => {
    const { electionTimeoutTicks, heartbeatTicks, maintenanceTicks } = timing;
    const driver = new Driver({ electionTimeoutTicks, heartbeatTicks }).elect().sync();
    driver.accept(2, 1, 1).accept(3, 1, 2).sync();
    const seen: boolean[] = [];
    for (let tick = 1; tick <= 10 * maintenanceTicks; tick += 1) {
      driver.tick(1);
      const looks = tick % maintenanceTicks === phase;
      if (looks) seen.push(driver.raft.progress().every(({ isActive }) => isActive));
      driver.take().step(2, heard).step(3, heard);
    }
    expect(seen.length).toBeGreaterThan(8);
    expect(seen.filter((isActive) => !isActive)).toEqual([]);
  },
);
