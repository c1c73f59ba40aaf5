import { expect, test } from 'vitest';
import { RaftLog } from '../../src/raft/log.ts';
import { bytesOfEntry, type Entry, indexOf, termOf } from '../../src/raft/types.ts';
import { Prng } from '../harness/prng.ts';
import { SmallCluster } from '../harness/small-cluster.ts';

const position = (index: number) => ({ index: indexOf(index), term: termOf(1), timeMs: index });
const textOf = (entry: Entry) => ({ ...entry, payload: entry.payload.toString('latin1') });

test('packed entries keep their content, also after their pages are reused', () => {
  const prng = new Prng(1);
  const log = new RaftLog(position(0), []);
  const all: Entry[] = [];
  const read: Entry[] = [];
  for (let index = 1; index <= 300; index += 1) {
    const payload = Buffer.alloc(prng.pick([0, 1, 50, 16_384, 40_000]), `${index}.`);
    const entry: Entry = { ...position(index), kind: 'effects', payload };
    all.push(entry);
    log.append(entry);
    log.pack(indexOf(index - prng.pick([0, 0, 1, 5])));
    read.push(...log.sliceBytes(entry.index, 1));
    if (index % 10 === 0) log.compact(indexOf(index - prng.pick([0, 3, 10])));
    if (index % 77 === 0) log.restart(entry);
    const kept = all.slice(log.baseIndex);
    expect(log.slice(indexOf(log.baseIndex + 1), entry.index).map(textOf)).toEqual(
      kept.map(textOf),
    );
    expect(log.byteCount).toBe(kept.reduce((sum, each) => sum + bytesOfEntry(each), 0));
  }
  expect(read.map(textOf)).toEqual(all.map(textOf));
});

test.each([1, 2])('node %i keeps no view of the buffer in which an applied entry arrived', (id) => {
  const cluster = new SmallCluster().lead(1);
  const client = cluster.node(1).open();
  for (const line of ['SET lock first', 'SET lock second']) {
    client.say(line);
    cluster.settle();
  }
  const raft = cluster.node(id).partitions[1]?.raft;
  const find = () => raft?.findEntriesAfter(indexOf(raft.lastIndex - 2), Infinity)?.[0]?.payload;
  find()?.fill(0);
  expect(find()?.toString()).toContain('first');
});
