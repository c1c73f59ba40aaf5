import { randomUUID } from 'node:crypto';
import { expect, onTestFinished } from 'vitest';
import { eventually } from '../../test/harness/eventually.ts';
import type { LockSession } from '../adapters/lock-client.ts';
import {
  databaseFaults,
  duringFault,
  type Fault,
  type ListCheck,
  type ListContext,
  listForFault,
} from '../suites/redlock-list-suite.ts';

/** pottery's `NextID` keeps a counter on each server of its list, and raises it on a majority. */
export const nextIdChecks: readonly ListCheck[] = databaseFaults.map((fault) => ({
  name: `NextID returns unique and growing IDs with ${fault.name} ${fault.kind}`,
  run: (context) => drawsIds(context, fault),
}));

const idsPerPhase = 4;
const drawMsMax = 60_000;

async function drawsIds(context: ListContext, fault: Fault): Promise<void> {
  const { client, group, observer } = context;
  expect(await observer.call('FENCEPOST', 'TRANSFER', 'ALL', String(fault.leader))).toBe('OK');
  const name = `compat:${randomUUID()}`;
  const endpoints = listForFault(context, fault);
  const sessions = await Promise.all([1, 2, 3].map(() => client.open(...endpoints)));
  for (const session of sessions) onTestFinished(() => session.close());
  const ids: number[] = [];
  const draw = async (session: LockSession): Promise<void> => {
    for (let count = 0; count < idsPerPhase; count += 1) {
      const largest = Math.max(0, ...ids);
      const id = await eventually('an ID', drawMsMax, async () => await session.nextId?.(name));
      expect(id).toBeGreaterThan(largest);
      expect(ids).not.toContain(id);
      ids.push(id);
    }
  };
  const compete = async (): Promise<void> => {
    await Promise.all(sessions.map(draw));
  };
  await compete();
  await duringFault(group, fault, compete);
  // The failed node returns with a counter that lags behind.
  if (fault.kind === 'killed') await Promise.all(fault.nodeIds.map((id) => group.start(id)));
  await compete();
}
