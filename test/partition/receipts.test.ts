import { expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { decodeReceipts, ReceiptWriter, UnloggedReplies } from '../../src/partition/receipts.ts';
import { integer } from '../../src/resp/reply.ts';

/** Runs the requests of one connection, each of which follows the id before it. */
function connection() {
  const writer = new ReceiptWriter();
  const sender = new UnloggedReplies('start');
  const run = (id: number, kind: 'read' | 'write'): void => {
    const ran = { reply: integer(id), hasEffects: kind === 'write', scriptsIndex: 0 };
    writer.record({ sender, id, previousId: id - 1 }, ran);
  };
  const ids = () => decodeReceipts(writer.encode() ?? Buffer.alloc(0)).map(({ id }) => id);
  return { writer, sender, run, ids };
}

test('the receipt of a read is written again if its entry was never proposed', () => {
  const { writer, run, ids } = connection();
  run(1, 'read');
  writer.seal();
  run(2, 'write');
  writer.drop();
  run(2, 'write');
  expect(ids()).toEqual([1, 2]);
});

test('a read that saw a dropped turn gets no receipt', () => {
  const { writer, run, ids } = connection();
  run(1, 'read');
  writer.drop();
  run(2, 'write');
  expect(ids()).toEqual([2]);
});

test('replies are forgotten once their node has them, and their number is limited', () => {
  const { unloggedReplyCountMax } = limits;
  Object.assign(limits, { unloggedReplyCountMax: 1_000 });
  onTestFinished(() => void Object.assign(limits, { unloggedReplyCountMax }));
  const { sender, run, ids } = connection();
  const count = 10 * limits.unloggedReplyCountMax;
  for (let id = 1; id <= count; id += 1) run(id, 'read');
  expect(sender.find(count - limits.unloggedReplyCountMax)).toBeUndefined();
  sender.forgetBelow(count);
  run(count + 1, 'write');
  expect(ids()).toEqual([count, count + 1]);
});
