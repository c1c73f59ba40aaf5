import { expect, test } from 'vitest';
import type { ByteString } from '../../src/base/byte-string.ts';
import { assert } from '../../src/base/errors.ts';
import { Prng } from '../../src/base/prng.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import type { SessionPort, TrackingMode } from '../../src/commands/context.ts';
import { allCommands } from '../../src/commands/table.ts';
import { connectionLimits } from '../../src/connection/connection.ts';
import { Replies } from '../../src/connection/replies.ts';
import { encodeReply } from '../../src/resp/reply.ts';
import { Tracking } from '../../src/server/tracking.ts';
import { replyEnd } from '../harness/raw-connection.ts';
import { type Client, SmallCluster } from '../routing/small-cluster.ts';
import { seedOf } from '../seed.ts';

const firstSeed = seedOf(1);
const runCount = 60;
const stepCount = 150;

const get = createCommandTable(allCommands).findByName('get');

const mode: TrackingMode = {
  redirect: 0,
  isBroadcast: false,
  prefixes: new Set(),
  optIn: false,
  optOut: false,
  noLoop: false,
  isCachingGiven: false,
  isRedirectBroken: false,
};

interface CacheOptions {
  readonly client: Client;
  readonly tracking: Tracking;
  readonly noLoop: boolean;
  /** Tracks a read only when its reply has arrived, as a control for the test. */
  readonly tracksLate: boolean;
}

/** A client that caches the value of `k` until it receives an invalidation. */
class CachingClient {
  cached: ByteString | undefined;
  readonly #options: CacheOptions;
  readonly #output: Replies;
  readonly #inFlight: ('read' | 'write')[] = [];
  #received: ByteString = '';

  constructor(options: CacheOptions) {
    this.#options = options;
    const write = (text: ByteString): boolean => {
      this.#received += text;
      return true;
    };
    this.#output = new Replies({
      socket: { unsentBytes: 0, write },
      session: this.#session,
      limits: connectionLimits,
      onWritable: () => undefined,
      onWritten: () => undefined,
      cancel: () => undefined,
    });
    this.#session.protocol = 3;
    this.#session.connection.push = (reply) => this.#output.add(reply);
    options.tracking.setMode(this.#session, { ...mode, noLoop: options.noLoop });
  }

  readUnlessCached(): void {
    if (this.cached !== undefined || this.#inFlight.includes('read')) return;
    this.#inFlight.push('read');
    this.#output.addRequest(this.#options.client.say('GET k'));
    if (!this.#options.tracksLate) this.#track();
  }

  /** Writes a value and drops the cached one, because NOLOOP suppresses its invalidation. */
  write(value: string): void {
    if (this.#inFlight.includes('read')) return;
    this.cached = undefined;
    this.#inFlight.push('write');
    this.#output.addRequest(this.#options.client.say(`SET k ${value}`));
  }

  receive(): void {
    this.#output.flush();
    while (this.#received !== '') {
      const end = replyEnd(this.#received, 0);
      assert(end !== undefined, 'replies are written completely');
      const reply = this.#received.slice(0, end);
      this.#received = this.#received.slice(end);
      if (reply.startsWith('>')) this.cached = undefined;
      else if (this.#inFlight.shift() === 'read') this.#cache(reply);
    }
  }

  #cache(reply: ByteString): void {
    if (!reply.startsWith('-')) this.cached = reply;
    if (this.#options.tracksLate) this.#track();
  }

  #track(): void {
    assert(get !== undefined, 'GET exists');
    this.#options.tracking.addReads(this.#session, [{ command: get, args: ['GET', 'k'] }]);
  }

  get #session(): SessionPort {
    return this.#options.client.session;
  }
}

/**
 * Lets clients of all nodes read and write a key, while messages are delayed and leaders change.
 *
 * @returns how many clients cache an outdated value in the end
 */
function countOutdated(seed: number, tracksLate: boolean): number {
  const prng = new Prng(seed);
  const trackings = new Map<number, Tracking>();
  const cluster = new SmallCluster({
    seed,
    invalidations: (id, { deliveries }) => {
      const known = trackings.get(id);
      if (known !== undefined) return known;
      const tracking = new Tracking({
        sessions: { find: (session) => cluster.node(id).sessions.get(session) },
        deliveries,
        processId: `node ${id}`,
      });
      trackings.set(id, tracking);
      return tracking;
    },
  }).lead(1);
  const clients = [...trackings].flatMap(([id, tracking]) =>
    [false, true].map((noLoop) => {
      const client = cluster.node(id).open();
      return new CachingClient({ client, tracking, noLoop, tracksLate });
    }),
  );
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
