import { describe, expect, test } from 'vitest';
import { RefusalWatch, refusalPatienceMs } from '../../src/cluster/admission.ts';
import type { ReceivedRefusal } from '../../src/transport/handshake.ts';

function refusal(code: string, proven = true): ReceivedRefusal {
  return { code, text: `because of ${code}`, proven };
}

describe('RefusalWatch', () => {
  test.each(['REMOVED', 'REPLACED'])('%s stops the node once two peers report it', (code) => {
    const watch = new RefusalWatch();
    expect(watch.refused(2, refusal(code), 0)).toBeUndefined();
    expect(watch.refused(2, refusal(code), 1)).toBeUndefined();
    const [expected, prefix] =
      code === 'REMOVED' ? ['NODE_REMOVED', ''] : ['PEER_REFUSED', 'node 3 refuses this node: '];
    expect(watch.refused(3, refusal(code), 1)).toMatchObject({
      code: expected,
      message: `${prefix}because of ${code}`,
    });
  });

  test('ignores old reports from another peer', () => {
    const watch = new RefusalWatch();
    watch.refused(2, refusal('REMOVED'), 0);
    const laterMs = 2 * refusalPatienceMs + 1;
    expect(watch.refused(3, refusal('REMOVED'), laterMs)).toBeUndefined();
    expect(watch.refused(2, refusal('REMOVED'), laterMs)).toBeDefined();
  });

  test('a lagging peer cannot stop a node that another peer accepts', () => {
    const watch = new RefusalWatch();
    watch.linked(3);
    for (const nowMs of [0, refusalPatienceMs, 9 * refusalPatienceMs]) {
      expect(watch.refused(2, refusal('REMOVED'), nowMs)).toBeUndefined();
    }
    watch.unlinked(3);
    expect(watch.refused(2, refusal('REMOVED'), 9 * refusalPatienceMs)).toBeDefined();
  });

  const repeated = ['node-id-in-use', 'OTHER_CLUSTER', 'USED_INCARNATION', 'SAME_NODE'];
  test.each(['REMOVED', 'REPLACED'])('%s from a single peer counts after two seconds', (code) => {
    const watch = new RefusalWatch();
    expect(watch.refused(2, refusal(code), 0)).toBeUndefined();
    expect(watch.refused(2, refusal(code), refusalPatienceMs - 1)).toBeUndefined();
    expect(watch.refused(2, refusal(code), refusalPatienceMs)).toBeDefined();
  });

  test.each(repeated)('%s stops the node only if the peer repeats it for two seconds', (code) => {
    const watch = new RefusalWatch();
    expect(watch.refused(2, refusal(code), 1_000)).toBeUndefined();
    expect(watch.refused(2, refusal(code), 1_000 + refusalPatienceMs - 1)).toBeUndefined();
    expect(watch.refused(3, refusal(code), 1_000 + refusalPatienceMs)).toBeUndefined();
    expect(watch.refused(2, refusal(code), 1_000 + refusalPatienceMs)).toBeDefined();
  });

  test('a successful link clears the earlier refusals of that peer', () => {
    const watch = new RefusalWatch();
    const inUse = refusal('node-id-in-use');
    watch.refused(2, inUse, 0);
    watch.linked(2);
    watch.unlinked(2);
    expect(watch.refused(2, inUse, refusalPatienceMs)).toBeUndefined();
    expect(watch.refused(2, inUse, 2 * refusalPatienceMs)).toBeDefined();
  });

  test('a node that has found its cluster ignores refusals from another cluster', () => {
    const watch = new RefusalWatch();
    const other = refusal('OTHER_CLUSTER');
    watch.linked(3);
    watch.refused(2, other, 0);
    expect(watch.refused(2, other, refusalPatienceMs)).toBeUndefined();
    watch.unlinked(3);
    expect(watch.refused(2, other, 2 * refusalPatienceMs)).toBeDefined();
  });

  test('unauthenticated refusals, and those that do not concern this node, never stop it', () => {
    const watch = new RefusalWatch();
    for (const nowMs of [0, 10 * refusalPatienceMs]) {
      expect(watch.refused(2, refusal('REMOVED', false), nowMs)).toBeUndefined();
      expect(watch.refused(2, refusal('too-many-peers'), nowMs)).toBeUndefined();
      expect(watch.refused(2, refusal('NOT_READY'), nowMs)).toBeUndefined();
    }
  });
});
