import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import { Prng } from '../harness/prng.ts';
import { type Answer, type Client, plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

/*
 * On every node, clients append numbers to their own keys, acquire and release locks, read, and
 * wait for list elements, often without waiting for replies. Meanwhile, leaders change, links break
 * and nodes are isolated. Afterwards, each key shows which commands ran, how often and in which
 * order.
 */

const nodeCount = 3;
export const partitionCount = 2;
const stepCount = 1_500;

interface Sent {
  readonly kind: 'append' | 'take' | 'release' | 'read';
  readonly number: number;
  readonly outcome: Pick<Answer, 'isDone' | 'reply'>;
  /** The key that the command appends to or reads. */
  readonly key: string;
}

interface Writer {
  readonly client: Client;
  readonly sent: Sent[];
}

/** A list on which one client waits, and to which clients of all nodes push. */
interface List {
  readonly key: string;
  readonly client: Client;
  readonly sent: (Pick<Sent, 'number' | 'outcome'> & { readonly kind: 'push' | 'pop' })[];
  /** The elements that are left at the end. */
  rest?: Answer;
}

export class Run {
  readonly cluster: SmallCluster;
  readonly writers: readonly Writer[];
  readonly lists: readonly List[];
  readonly #prng: Prng;
  /** Whether some commands are slow, which is the case in every other run. */
  readonly #hasSlow: boolean;
  /** How many commands are sent before any node continues. */
  readonly #burstCount: number;
  #lastNumber = 0;
  leaderChanges = 0;
  /** The error replies that came before the deadline of their command. */
  readonly earlyErrors: string[] = [];
  readonly #sentAtMs = new Map<Answer, number>();
  readonly #leaders = new Map<number, number>();

  constructor(seed: number) {
    this.#prng = new Prng(seed);
    this.cluster = new SmallCluster({ nodeCount, partitionCount, seed });
    this.cluster.beforeTick = () => this.#findEarlyErrors();
    this.#burstCount = seed % 3 === 0 ? 4 : 1;
    this.#hasSlow = seed % 2 === 0;
    // Some commands take so long that others wait for the next turn.
    for (const { clock } of this.#hasSlow ? this.cluster.nodes : []) {
      clock.nextMicros = () => (this.#prng.oneIn(5) ? limits.turnMicrosMax : 0);
    }
    this.writers = [...this.cluster.nodes, ...this.cluster.nodes].map((node) => ({
      client: node.open(),
      sent: [],
    }));
    this.lists = this.cluster.nodes.map((node) => ({
      key: `list:${node.id}`,
      client: node.open(),
      sent: [],
    }));
  }

  step(): void {
    const choice = this.#prng.below(100);
    if (choice < 25) for (let left = this.#burstCount; left > 0; left -= 1) this.#send();
    else if (choice < 30) this.#useList();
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
    for (const list of this.lists)
      list.rest = list.client.node.open().say(`LRANGE ${list.key} 0 -1`);
    this.cluster.run(4 * tickMs);
  }

  /** Repairs all links and waits until every command has a reply, except those that may wait. */
  recover(): void {
    this.cluster.heal();
    const sent = [...this.writers, ...this.lists].flatMap<List['sent'][0] | Sent>((each) =>
      each.sent.slice(-160),
    );
    const isAnswered = () => sent.every(({ kind, outcome }) => outcome.isDone || kind === 'pop');
    for (let ms = 0; ms < 2 * limits.leaderWaitMs && !isAnswered(); ms += tickMs) {
      this.cluster.run(tickMs);
    }
  }

  #useList(): void {
    const { key, client, sent } = this.#prng.pick(this.lists);
    this.#lastNumber += 1;
    const number = this.#lastNumber;
    if (sent.findLast(({ kind }) => kind === 'pop')?.outcome.isDone !== false) {
      sent.push({ kind: 'pop', number, outcome: this.#watch(client.say(`BLPOP ${key} 0`)) });
    } else {
      const pusher = this.#prng.pick(this.cluster.nodes).open();
      sent.push({ kind: 'push', number, outcome: pusher.say(`RPUSH ${key} ${number}`) });
    }
  }

  #send(): void {
    const at = this.#prng.below(this.writers.length);
    const writer = this.writers[at];
    if (writer === undefined) return;
    const { client, sent } = writer;
    const say = (line: string): Answer => {
      const answer = this.#watch(client.say(line));
      // As if it had run out of its trial.
      if (answer.request && this.#hasSlow && this.#prng.oneIn(5)) answer.request.isSlow = true;
      return answer;
    };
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

  #watch(answer: Answer): Answer {
    this.#sentAtMs.set(answer, this.cluster.timeMs);
    return answer;
  }

  /** Runs before each tick, so that it sees a reply at the time at which it came. */
  #findEarlyErrors(): void {
    for (const [answer, sentAtMs] of this.#sentAtMs) {
      const { isDone, reply } = answer;
      if (!isDone) continue;
      this.#sentAtMs.delete(answer);
      if (reply.kind !== 'error') continue;
      // A command that waits for a leader is late before it times out.
      const waitMs = reply.text.startsWith('LATE ') ? timing.lateMs : limits.leaderWaitMs;
      if (this.cluster.timeMs < sentAtMs + waitMs - tickMs) this.earlyErrors.push(reply.text);
    }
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
      for (const partition of node.partitions) {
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
export function findFault(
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
    // After a long stall, an earlier command of the same client can overtake one that is late.
    const isRefused = /^(CLUSTERDOWN|LATE) /.test(String(reply));
    const answered = isRefused || String(reply).startsWith('UNCERTAIN ');
    if (kind === 'release' && !answered && heldBy(`lock:${number}`) !== undefined) {
      return `lock ${number} is held although it was released`;
    }
    if (kind === 'take') {
      const holder = heldBy(`lock:${number}`);
      const released = writer.sent.some((one) => one.kind === 'release' && one.number === number);
      if (!answered && reply !== 'OK') return `lock ${number} was refused: ${String(reply)}`;
      if (reply === 'OK' && holder !== String(number) && !released) return `lock ${number} is lost`;
      if (isRefused && holder !== undefined) {
        return `lock ${number} is held although it was refused`;
      }
    }
    if (kind === 'append') {
      const times = logOf(key).filter((each) => each === number).length;
      if (times > 1) return `append ${number} ran ${times} times`;
      if (!answered && times === 0) return `append ${number} is lost`;
      if (isRefused && times > 0) return `append ${number} ran`;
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

export interface RunOptions {
  readonly seed: number;
  /** Whether the cluster recovers so often that no command reaches its deadline. */
  readonly recovers: boolean;
}

export interface RunResult {
  readonly fault: string | undefined;
  readonly replies: readonly string[];
  readonly errors: readonly string[];
  readonly leaderChanges: number;
}

/** Runs one seed and checks it. */
export function runRandomly({ seed, recovers }: RunOptions): RunResult {
  const run = new Run(seed);
  for (let at = 0; at < stepCount; at += 1) {
    run.step();
    // In some runs, the links are so slow that most commands fail.
    if ((recovers || seed % 5 > 0) && at % 8 === 7) run.cluster.settle();
    if (recovers && at % 40 === 39) run.recover();
  }
  run.end();
  const [bases = [], ...others] = run.cluster.nodes.map((node) =>
    [1, 2].map((id) => node.partition(id).keyspace.committed),
  );
  const digestOf = (all: typeof bases): string =>
    all.map((committed) => committed.stateDigest).join();
  const heldBy = (key: string): string | undefined =>
    bases.map((committed) => committed.find(0, key)?.value).find((value) => value !== undefined);
  const faults = run.writers.map((writer) => findFault(writer, heldBy));
  faults.push(...run.lists.map(findListFault));
  faults.push(run.earlyErrors.map((text) => `too early: ${text}`)[0]);
  if (others.some((other) => digestOf(other) !== digestOf(bases))) faults.push('replicas differ');
  const outcomes = [...run.writers, ...run.lists].flatMap(({ sent }) =>
    sent.map((it) => it.outcome),
  );
  const textsOf = (isError: boolean): readonly string[] =>
    outcomes
      .filter(({ reply }) => (reply.kind === 'error') === isError)
      .map((outcome) => String(plainReply(outcome)));
  return {
    fault: faults.find((fault) => fault !== undefined),
    replies: textsOf(false),
    errors: textsOf(true),
    leaderChanges: run.leaderChanges,
  };
}

/** Returns a description of an element that was lost or delivered twice, if any. */
export function findListFault({ key, sent, rest }: List): string | undefined {
  const popped = sent
    .filter(({ kind }) => kind === 'pop')
    .map(({ outcome }) => plainReply(outcome));
  const left = rest === undefined ? [] : [plainReply(rest)].flat();
  const found = [...popped.filter(Array.isArray).map(([, element]) => element), ...left];
  if (new Set(found).size < found.length) return `an element of ${key} was delivered twice`;
  const lost = sent.filter(
    ({ kind, number, outcome }) =>
      kind === 'push' && outcome.reply.kind === 'integer' && !found.includes(`${number}`),
  );
  // A pop that ends with an error may have removed an element.
  const failedCount = popped.filter((reply) => !Array.isArray(reply) && reply !== 'waits').length;
  return lost.length > failedCount ? `element ${lost[0]?.number} of ${key} is lost` : undefined;
}
