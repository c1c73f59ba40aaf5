import { expect, test } from 'vitest';
import { shownReply } from '../../harness/small-client.ts';
import { openSingle } from '../../harness/small-cluster.ts';
import { timeLimitOf } from '../../time-limit.ts';

test('the time limit stops CLIENT LIST only in a transaction', () => {
  const client = openSingle({ server: { timeLimit: timeLimitOf(1) } });
  for (let count = 0; count < 2_000; count += 1) client.node.open();
  expect(client.ask('CLIENT', 'LIST').kind).toBe('verbatim');
  expect(client.ask('CLIENT', 'LIST', 'TYPE', 'normal').kind).toBe('verbatim');
  expect(String(shownReply(client.exec('CLIENT LIST')))).toContain('command-time-limit');
});
