import { expect, test } from 'vitest';
import type { ByteString } from '../../src/base/byte-string.ts';
import { assert } from '../../src/base/errors.ts';
import type { Session } from '../../src/commands/connection/session.ts';
import { get } from '../../src/commands/keys/strings.ts';
import { encodeReply } from '../../src/resp/reply.ts';
import { Prng } from '../harness/prng.ts';
import { replyEnd } from '../harness/replies.ts';
import type { Client } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import type { SmallNode } from '../harness/small-node.ts';
import { seedOf } from '../seed.ts';

const firstSeed = seedOf(1);
const runCount = 60;
const stepCount = 150;

/** A client that caches the value of `k` until it receives an invalidation. */
class CachingClient {
  cached: ByteString | undefined;
  readonly #client: Client;
  readonly #inFlight: ('read' | 'write' | 'other')[] = ['other', 'other'];
  /** Called when the reply to a read has arrived. */
  onRead: (() => void) | undefined;

  constructor(client: Client, noLoop: boolean) {
    this.#client = client;
    client.say('HELLO 3');
    client.say(noLoop ? 'CLIENT TRACKING ON NOLOOP' : 'CLIENT TRACKING ON');
  }

  readUnlessCached(): void {
    if (this.cached !== undefined || this.#inFlight.includes('read')) return;
    this.#inFlight.push('read');
    this.#client.say('GET k');
  }

  /** Writes a value and drops the cached one, because NOLOOP suppresses its invalidation. */
  write(value: string): void {
    if (this.#inFlight.includes('read')) return;
    this.cached = undefined;
    this.#inFlight.push('write');
    this.#client.say(`SET k ${value}`);
  }

  receive(): void {
    const client = this.#client;
    while (client.received !== '') {
      const end = replyEnd(client.received, 0);
      assert(end !== undefined, 'replies are written completely');
      const reply = client.received.slice(0, end);
      client.received = client.received.slice(end);
      if (reply.startsWith('>')) this.cached = undefined;
      else if (this.#inFlight.shift() === 'read') {
        if (!reply.startsWith('-')) this.cached = reply;
        this.onRead?.();
      }
    }
  }
}

/** As a control for the test, lets the node track a read only when its reply has arrived. */
function trackLate({ server: { tracking } }: SmallNode): (session: Session) => void {
  const addReads = tracking.addReads.bind(tracking);
  tracking.addReads = () => undefined;
  return (session) => addReads(session, [{ command: get, args: ['GET', 'k'] }]);
}

/**
 * Lets clients of all nodes read and write a key, while messages are delayed and leaders change.
 *
 * @returns how many clients cache an outdated value in the end
 */
function countOutdated(seed: number, tracksLate: boolean): number {
  const prng = new Prng(seed);
  const cluster = new SmallCluster({ seed }).lead(1);
  const clients = cluster.nodes.flatMap((node) => {
    const track = tracksLate ? trackLate(node) : undefined;
    return [false, true].map((noLoop) => {
      const client = node.open();
      const caching = new CachingClient(client, noLoop);
      caching.onRead = () => track?.(client.session);
      return caching;
    });
  });
  for (let step = 0; step < stepCount; step += 1) {
    const client = prng.pick(clients);
    const node = prng.pick(cluster.nodes);
    if (prng.oneIn(3)) client.readUnlessCached();
    else if (prng.oneIn(8)) client.write(`v${step}`);
    else if (prng.oneIn(60)) node.raft(1).campaign();
    else if (prng.oneIn(10)) cluster.tick();
    else cluster.deliver(node.id, prng.pick(cluster.nodes).id);
    node.endTurn();
    for (const each of clients) each.receive();
  }
  for (let round = 0; round < 10; round += 1) {
    cluster.run(1_000);
    for (const each of clients) each.receive();
  }
  const value = cluster.node(1).partition(1).keyspace.committed.find(0, 'k')?.value;
  const current = encodeReply(value === undefined ? { kind: 'null' } : { kind: 'bulk', value }, 3);
  return clients.filter(({ cached }) => cached !== undefined && cached !== current).length;
}

test('no client keeps an outdated value, whichever node it uses', () => {
  for (let seed = firstSeed; seed < firstSeed + runCount; seed += 1) {
    expect(countOutdated(seed, false), `seed ${seed}`).toBe(0);
  }
});

test('the check above finds a node that tracks a key only after the reply', () => {
  let outdatedCount = 0;
  for (let seed = 1; seed <= runCount; seed += 1) outdatedCount += countOutdated(seed, true);
  expect(outdatedCount).toBeGreaterThan(0);
});
