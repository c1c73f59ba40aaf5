import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Prng } from '../../src/base/prng.ts';
import { Outcome } from '../../src/partition/outcome.ts';
import { NONE } from '../../src/resp/reply.ts';
import { seedOf } from '../seed.ts';
import { type Client, plainReply, SmallCluster, tickMs } from './small-cluster.ts';

/**
 * On every node, clients append numbers to their own keys, acquire and release locks, and read,
 * often without waiting for replies. Meanwhile, leaders change, links break and nodes are isolated.
 * Afterwards, each key shows which commands ran, how often and in which order. `FENCEPOST_SEED`
 * replays one run, and `FENCEPOST_PARTITION_RUNS` sets the number of runs.
 */
const firstSeed = seedOf(1);
const isGiven = process.env.FENCEPOST_SEED !== undefined;
const runCount = isGiven ? 1 : Number(process.env.FENCEPOST_PARTITION_RUNS ?? 12);

const nodeCount = 3;
const partitionCount = 2;
const stepCount = 1_500;

interface Sent {
  readonly kind: 'append' | 'take' | 'release' | 'read';
  readonly number: number;
  readonly outcome: Outcome;
  /** The key that the command appends to or reads. */
  readonly key: string;
}

interface Writer {
  readonly client: Client;
  readonly sent: Sent[];
  waitsForSlow: boolean;
}

/** Runs a command when the node serves slow requests. */
function sayLast(client: Client, line: string): Outcome {
  const outcome = new Outcome(NONE, 1);
  const work = (): void => {
    const ran = client.say(line);
    if (ran.ready) outcome.replace(ran.reply);
    else ran.onReady(() => outcome.replace(ran.reply));
  };
  client.node.turn.enqueueSlow({ isQueued: false, work });
  return outcome;
}

class Run {
  readonly cluster: SmallCluster;
  readonly writers: readonly Writer[];
  readonly #prng: Prng;
  /** Whether some commands are slow, which is the case in every other run. */
  readonly #hasSlow: boolean;
  #lastNumber = 0;
  leaderChanges = 0;
  readonly #leaders = new Map<number, number>();

  constructor(seed: number, protocolVersion?: number) {
    this.#prng = new Prng(seed);
    this.cluster = new SmallCluster({ nodeCount, partitionCount, seed });
    this.cluster.protocolVersion = protocolVersion ?? this.cluster.protocolVersion;
    this.#hasSlow = seed % 2 === 0;
    // Some commands take so long that others wait for the next turn.
    for (const { clock } of this.#hasSlow ? this.cluster.nodes : []) {
      clock.nextMicros = () => (this.#prng.oneIn(5) ? limits.turnMicrosMax : 0);
    }
    this.writers = [...this.cluster.nodes, ...this.cluster.nodes].map((node) => ({
      client: node.open(),
      sent: [],
      waitsForSlow: false,
    }));
  }

  step(): void {
    const choice = this.#prng.below(100);
    if (choice < 25) this.#send();
    else if (choice < 60) this.#deliver(1 + this.#prng.below(12));
    else if (choice < 88) this.cluster.tick();
    else if (choice < 90) this.#cutOne();
    else if (choice < 91) this.cluster.isolate(1 + this.#prng.below(nodeCount));
    else if (choice < 95) this.#handOver();
    else this.cluster.heal();
    this.#countLeaders();
  }

  /** Repairs all links and waits until every command has a reply. */
  end(): void {
    this.cluster.heal();
    this.cluster.run(2 * limits.leaderWaitMs);
  }

  #send(): void {
    const at = this.#prng.below(this.writers.length);
    const writer = this.writers[at];
    if (writer === undefined) return;
    const { client, sent } = writer;
    const isSettled = sent.every(({ outcome }) => outcome.ready);
    // Send nothing after a slow command until it has a reply.
    if (writer.waitsForSlow && !isSettled) return;
    writer.waitsForSlow = this.#hasSlow && isSettled && this.#prng.oneIn(3);
    const say = (line: string): Outcome =>
      writer.waitsForSlow ? sayLast(client, line) : client.say(line);
    const last = sent.at(-1);
    if (last?.kind === 'take' && this.#prng.oneIn(2)) {
      const outcome = say(`DEL lock:${last.number}`);
      sent.push({ kind: 'release', number: last.number, outcome, key: last.key });
      return;
    }
    this.#lastNumber += 1;
    const number = this.#lastNumber;
    const key = `log:${at}:${this.#prng.below(3)}`;
    const choice = this.#prng.below(10);
    const kind = choice < 6 ? 'append' : choice < 8 ? 'take' : 'read';
    const outcome =
      kind === 'append'
        ? say(`APPEND ${key} ${number};`)
        : kind === 'take'
          ? say(`SET lock:${number} ${number} NX PX 3600000`)
          : say(`GET ${key}`);
    sent.push({ kind, number, outcome, key });
  }

  #deliver(count: number): void {
    for (let left = count; left > 0; left -= 1) {
      const from = 1 + this.#prng.below(nodeCount);
      const to = 1 + this.#prng.below(nodeCount);
      if (from !== to) this.cluster.deliver(from, to);
    }
    for (const node of this.cluster.nodes) node.endTurn();
  }

  #cutOne(): void {
    const from = 1 + this.#prng.below(nodeCount);
    const to = 1 + (from % nodeCount);
    this.cluster.cut(from, to);
    this.cluster.link(from, to).up = this.#prng.below(2) === 0;
  }

  #handOver(): void {
    const partition = this.#prng.below(partitionCount + 1);
    const leader = this.cluster.nodes.find((node) => node.leads(partition));
    const to = this.cluster.node(1 + this.#prng.below(nodeCount));
    if (leader !== undefined) leader.raft(partition).transferLeadership(to.raft(partition).self);
  }

  #countLeaders(): void {
    for (const node of this.cluster.nodes) {
      for (const { partition } of node.places) {
        const { id, servingTerm } = partition;
        if (servingTerm <= (this.#leaders.get(id) ?? 0)) continue;
        this.#leaders.set(id, servingTerm);
        this.leaderChanges += 1;
      }
    }
  }
}

/**
 * Compares the replies to one client with the final values of its keys. Returns a description of
 * the first contradiction, if any.
 */
function findFault(
  writer: Writer,
  heldBy: (key: string) => string | undefined,
): string | undefined {
  const ran = new Map<string, number[]>();
  const logOf = (key: string): number[] => {
    const known = ran.get(key);
    if (known !== undefined) return known;
    const log = (heldBy(key) ?? '').split(';').filter(Boolean).map(Number);
    ran.set(key, log);
    return log;
  };
  for (const { kind, number, outcome, key } of writer.sent) {
    const reply = plainReply(outcome);
    if (reply === 'waits') return `${kind} ${number} was never answered`;
    const answered = typeof reply === 'string' && /^(UNCERTAIN|CLUSTERDOWN) /.test(reply);
    if (kind === 'release' && !answered && heldBy(`lock:${number}`) !== undefined) {
      return `lock ${number} is held although it was released`;
    }
    if (kind === 'take') {
      const holder = heldBy(`lock:${number}`);
      const released = writer.sent.some((one) => one.kind === 'release' && one.number === number);
      if (!answered && reply !== 'OK') return `lock ${number} was refused: ${String(reply)}`;
      if (reply === 'OK' && holder !== String(number) && !released) return `lock ${number} is lost`;
      if (String(reply).startsWith('CLUSTERDOWN') && holder !== undefined) {
        return `lock ${number} is held although it was refused`;
      }
    }
    if (kind === 'append') {
      const times = logOf(key).filter((each) => each === number).length;
      if (times > 1) return `append ${number} ran ${times} times`;
      if (!answered && times === 0) return `append ${number} is lost`;
      if (String(reply).startsWith('CLUSTERDOWN') && times > 0) return `append ${number} ran`;
    }
    if (kind === 'read' && !answered) {
      const seen = String(reply ?? '');
      if (seen !== 'null' && !(heldBy(key) ?? '').startsWith(seen))
        return `read ${number}: ${seen}`;
      const future = seen.split(';').find((each) => Number(each) > number);
      if (future !== undefined) return `read ${number} came after append ${future}`;
      const missing = writer.sent.find(
        (earlier) =>
          earlier.kind === 'append' &&
          earlier.key === key &&
          earlier.number < number &&
          typeof plainReply(earlier.outcome) === 'number' &&
          !seen.split(';').includes(String(earlier.number)),
      );
      if (missing !== undefined) return `read ${number} came before append ${missing.number}`;
    }
  }
  for (const [key, log] of ran) {
    if (log.some((each, at) => each < (log[at - 1] ?? 0))) return `${key} is out of order: ${log}`;
  }
  return undefined;
}

/** Checks all runs, and returns the number of error replies. */
function countErrors(step: (run: Run, at: number) => void, protocolVersion?: number): number {
  let answeredCount = 0;
  let errorCount = 0;
  let leaderChanges = 0;
  for (let seed = firstSeed; seed < firstSeed + runCount; seed += 1) {
    const run = new Run(seed, protocolVersion);
    for (let at = 0; at < stepCount; at += 1) step(run, at);
    run.end();
    leaderChanges += run.leaderChanges;
    const bases = run.cluster.nodes.map((node) =>
      [1, 2].map((id) => node.partition(id).keyspace.base),
    );
    const [first = []] = bases;
    for (const other of bases) {
      expect(other.map(({ stateDigest }) => stateDigest)).toEqual(
        first.map(({ stateDigest }) => stateDigest),
      );
    }
    const heldBy = (key: string): string | undefined =>
      first.map((base) => base.find(0, key)?.value).find((value) => value !== undefined);
    for (const writer of run.writers) {
      expect(findFault(writer, heldBy), `seed ${seed}`).toBeUndefined();
      for (const { outcome } of writer.sent) {
        if (outcome.reply.kind === 'error') errorCount += 1;
        else answeredCount += 1;
      }
    }
  }
  const told = `${answeredCount} answered, ${errorCount} errors, ${leaderChanges} leaders`;
  console.log(told);
  // Runs without leader changes or without successful replies would prove nothing.
  expect(answeredCount, told).toBeGreaterThan(runCount * 20);
  expect(leaderChanges, told).toBeGreaterThan(runCount * (partitionCount + 1));
  return errorCount;
}

test.each([10, 11])(
  'commands run in order and at most once, whatever fails (protocol %i)',
  (version) => {
    expect(countErrors((run) => run.step(), version)).toBeGreaterThan(0);
  },
);

/** Lets the cluster recover often enough that no command reaches its deadline. */
function stepAndRecover(run: Run, at: number): void {
  run.step();
  if (at % 8 === 7) run.cluster.settle();
  if (at % 40 < 39) return;
  run.cluster.heal();
  const isAnswered = ({ sent }: Writer) => sent.every(({ outcome }) => outcome.ready);
  while (!run.writers.every(isAnswered)) run.cluster.run(tickMs);
}

test('every command gets its real reply if a leader is reachable before the deadline', () => {
  expect(countErrors(stepAndRecover)).toBe(0);
});

test('negative control: without receipts, the same faults cause errors', () => {
  expect(countErrors(stepAndRecover, 10)).toBeGreaterThan(0);
});

test('the checker finds appends that ran out of order, twice or not at all', () => {
  const run = new Run(firstSeed);
  run.cluster.lead(1);
  const [writer] = run.writers;
  if (writer === undefined) return;
  for (const number of [1, 2]) {
    const outcome = writer.client.say(`APPEND k ${number};`);
    writer.sent.push({ kind: 'append', number, outcome, key: 'k' });
  }
  run.cluster.run(4 * tickMs);
  expect(findFault(writer, () => '1;2;')).toBeUndefined();
  expect(findFault(writer, () => '2;1;')).toMatch(/out of order/);
  expect(findFault(writer, () => '1;2;2;')).toMatch(/2 times/);
  expect(findFault(writer, () => '1;')).toMatch(/lost/);
  const read = writer.client.say('GET k');
  run.cluster.run(4 * tickMs);
  const early = {
    ...writer,
    sent: [{ kind: 'read', number: 1, outcome: read, key: 'k' } as const],
  };
  expect(findFault(early, () => '1;2;')).toMatch(/came after append 2/);
  const outcome = writer.client.say('DEL lock:3');
  run.cluster.run(4 * tickMs);
  writer.sent.push({ kind: 'release', number: 3, outcome, key: 'k' });
  expect(findFault(writer, () => '1;2;')).toMatch(/released/);
});
