import { expect, test } from 'vitest';
import { decodeControl, encodeControl } from '../../src/cluster/control-message.ts';

function reportOf(version: string) {
  const facts = { disk: 'ok', diskPeakMs: 0, reached: [], interest: 'nothing' } as const;
  const report = { ...facts, laggards: new Map(), version };
  return encodeControl({ kind: 'health', nodeId: 2, report });
}

test.each(['0.11.0', '0.12.0', '0.100.0', '1.0.0'])('a node of %s is accepted', (version) => {
  expect(decodeControl(reportOf(version))).toMatchObject({ report: { version } });
});

test.each(['0.10.0', '0.10.1-rc.1', '0.9.0'])('a node of %s is refused, with advice', (version) => {
  expect(() => decodeControl(reportOf(version))).toThrow(/runs Fencepost 0\.\d+\.\d.*to 0\.11\.0/);
});

test('a node of 0.6.0, whose report ends after its version, gets the same advice', () => {
  expect(() => decodeControl(reportOf('0.6.0').subarray(0, -3))).toThrow(/0\.6\.0.*to 0\.11\.0/);
});
