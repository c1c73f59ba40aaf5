import { expect, test } from 'vitest';
import { plainReply } from '../../harness/small-client.ts';
import { LATE, setNx, start } from './delays.ts';

test.each([
  { second: 'DEL k', next: setNx, reply: 'OK' },
  { second: 'PEXPIRE k 90000', next: 'DEL k', reply: LATE },
])("a late $second follows a late acquisition, and precedes a rival's $next", (row) => {
  const { cluster } = start();
  const [holder, rival] = [cluster.node(3).open(), cluster.node(3).open()];
  const pause = (...requests: (readonly [typeof holder, string])[]) => {
    cluster.freeze(3);
    cluster.run(5_000);
    const send = () => requests.map(([client, line]) => client.run(...line.split(' ')));
    const answers = cluster.resume(3, send);
    cluster.run(1_500);
    return answers.map(plainReply);
  };
  cluster.run(100);
  expect(pause([holder, setNx])).toEqual(['OK']);
  expect(pause([holder, row.second], [rival, row.next])).toEqual([1, row.reply]);
});
