import { expect, test } from 'vitest';
import {
  decodeReport,
  encodeReport,
  findClosedAtMs,
  type Sighting,
} from '../../../src/policies/doctor/connection-report.ts';

const open: Sighting = { kind: 'open' };
const absent: Sighting = { kind: 'absent' };

function closed(openedAtMs: number, closedAtMs: number): Sighting {
  return { kind: 'closed', openedAtMs, closedAtMs };
}

test.each<[string, (Sighting | undefined)[], number | undefined]>([
  ['one node has seen it close', [absent, closed(0, 60_000)], 60_000],
  ['two connections may have been the holder', [closed(0, 70_000), closed(0, 60_000)], 70_000],
  ['another node has one open', [closed(0, 60_000), open], undefined],
  ['a node has not reported', [closed(0, 60_000), undefined], undefined],
  ['its node has restarted', [absent, absent], undefined],
  ['it had closed before', [closed(0, 40_000)], undefined],
  ['it was opened afterwards', [closed(55_000, 60_000)], undefined],
])('the closing time of a connection that got a lease at 50 s, if %s', (_, sightings, atMs) => {
  expect(findClosedAtMs(sightings, 50_000)).toBe(atMs);
});

test('a decoded report equals the encoded one', () => {
  const sightings = new Map(Object.entries({ 'h:1': open, 'h:2': closed(5, 9), 'h:3': absent }));
  const args = encodeReport({ nodeId: 2, sightings });
  expect(decodeReport(args)).toEqual({ nodeId: 2, sightings });
});
