import type { ByteString } from '../base/byte-string.ts';
import { Glob } from '../base/glob.ts';
import { limits } from '../base/limits.ts';
import type { Meter } from '../base/meter.ts';
import { isWakeChannel, WAKE_ALL } from '../base/wake-channel.ts';
import type { ChannelScope, ServerPort, SessionPort } from '../commands/context.ts';
import { bulk, type Reply } from '../resp/reply.ts';
import { Job, type Steps } from '../scheduler/job.ts';
import type { WorkQueue } from '../scheduler/work-queue.ts';

const MESSAGES = { global: bulk('message'), shard: bulk('smessage') } as const;
const PATTERN_MESSAGE = bulk('pmessage');

type SubscriptionsPort = ServerPort['subscriptions'];

export interface SubscriptionsOptions {
  /** `Turn.deliveries`. */
  readonly deliveries: WorkQueue;
  /** Receives the subscribers that may miss a message, because too many others are waiting. */
  readonly onDropped: (sessions: Iterable<SessionPort>) => void;
}

interface Message {
  readonly scope: ChannelScope;
  readonly channel: ByteString;
  readonly message: ByteString;
  readonly bytes: number;
}

/**
 * The pub/sub subscriptions of this node's clients (redis.io/docs/interact/pubsub). A message
 * arrives here when its log entry is committed.
 *
 * A message can have millions of receivers. So each turn delivers it to a limited number of them,
 * and the next message waits until all of them have received it.
 */
export class Subscriptions implements SubscriptionsPort {
  readonly #options: SubscriptionsOptions;
  readonly #byChannel: Readonly<Record<ChannelScope, Map<ByteString, Set<SessionPort>>>> = {
    global: new Map(),
    shard: new Map(),
  };
  readonly #byPattern = new Map<ByteString, PatternSubscribers>();
  readonly #sizes = new Map<SessionPort, Size>();
  readonly #patternSubscribers: Iterable<SessionPort> = {
    [Symbol.iterator]: () =>
      [...this.#sizes.keys()].filter(({ patterns }) => patterns.size > 0).values(),
  };
  /** Messages that some subscribers haven't received yet, oldest first. */
  readonly #messages = new Set<Message>();
  #messageBytes = 0;
  readonly #delivery: Job;

  constructor(options: SubscriptionsOptions) {
    this.#options = options;
    this.#delivery = new Job(options.deliveries, () => this.#deliverAll());
  }

  get isEmpty(): boolean {
    const { global, shard } = this.#byChannel;
    return global.size + shard.size + this.#byPattern.size === 0;
  }

  nameBytes(session: SessionPort): number {
    return this.#sizes.get(session)?.nameBytes ?? 0;
  }

  heldBytes(session: SessionPort): number {
    return this.#sizes.get(session)?.heldBytes ?? 0;
  }

  subscribe(session: SessionPort, channel: ByteString, scope: ChannelScope = 'global'): void {
    const own = channelsOf(session, scope);
    if (own.has(channel)) return;
    own.add(channel);
    this.#count(session, channel.length, channelOverheadBytes);
    const byChannel = this.#byChannel[scope];
    const sessions = byChannel.get(channel) ?? new Set();
    byChannel.set(channel, sessions.add(session));
  }

  unsubscribe(session: SessionPort, channel: ByteString, scope: ChannelScope = 'global'): void {
    if (!channelsOf(session, scope).delete(channel)) return;
    this.#count(session, -channel.length, -channelOverheadBytes);
    remove(this.#byChannel[scope], channel, session);
  }

  subscribePattern(session: SessionPort, pattern: ByteString, glob = new Glob(pattern)): void {
    if (session.patterns.has(pattern)) return;
    session.patterns.add(pattern);
    const subscribers = this.#byPattern.get(pattern) ?? new PatternSubscribers(glob);
    this.#count(session, pattern.length, patternOverheadBytes + subscribers.glob.heldBytes);
    this.#byPattern.set(pattern, subscribers.add(session));
  }

  unsubscribePattern(session: SessionPort, pattern: ByteString): void {
    if (!session.patterns.delete(pattern)) return;
    const globBytes = this.#byPattern.get(pattern)?.glob.heldBytes ?? 0;
    this.#count(session, -pattern.length, -patternOverheadBytes - globBytes);
    remove(this.#byPattern, pattern, session);
  }

  /** Removes all subscriptions of a closed session. */
  removeAll(session: SessionPort): void {
    const { global, shard } = this.#byChannel;
    for (const channel of session.channels) remove(global, channel, session);
    for (const channel of session.shardChannels) remove(shard, channel, session);
    for (const pattern of session.patterns) remove(this.#byPattern, pattern, session);
    session.channels.clear();
    session.shardChannels.clear();
    session.patterns.clear();
    this.#sizes.delete(session);
  }

  channels(
    pattern: ByteString | undefined,
    meter?: Meter,
    scope: ChannelScope = 'global',
  ): readonly ByteString[] {
    const channels = [...this.#byChannel[scope].keys()].filter((name) => !isWakeChannel(name));
    if (pattern === undefined) return channels;
    const glob = new Glob(pattern, { meter });
    return channels.filter((channel) => glob.matches(channel, meter));
  }

  subscriberCount(channel: ByteString, scope: ChannelScope = 'global'): number {
    return this.#byChannel[scope].get(channel)?.size ?? 0;
  }

  patternCount(): number {
    return this.#byPattern.size;
  }

  receiverCount(channel: ByteString, meter?: Meter): number {
    let count = this.subscriberCount(channel);
    for (const subscribers of this.#patternsOf('global', channel).values()) {
      if (subscribers.glob.matches(channel, meter)) count += subscribers.size;
    }
    return count;
  }

  /** Sends a committed message to all subscribers, once per matching subscription. */
  deliver(channel: ByteString, message: ByteString, scope: ChannelScope = 'global'): void {
    if (this.#byChannel[scope].size + this.#patternsOf(scope, channel).size === 0) return;
    const bytes = channel.length + message.length + messageOverheadBytes;
    if (this.#messageBytes + bytes > limits.deliveryBytesMax) return this.#drop(channel, scope);
    this.#messageBytes += bytes;
    this.#messages.add({ scope, channel, message, bytes });
    this.#delivery.start();
  }

  /** Asks the listeners of `KLOCK … NOTIFY` to repeat their waits, which a new leader lacks. */
  wakeAll(): void {
    for (const channel of this.#byChannel.global.keys()) {
      if (isWakeChannel(channel)) this.deliver(channel, WAKE_ALL);
    }
  }

  /** There is no time to match the patterns, so all of their subscribers count as receivers. */
  #drop(channel: ByteString, scope: ChannelScope): void {
    const sessions = this.#byChannel[scope].get(channel);
    if (sessions !== undefined) this.#options.onDropped(sessions);
    if (this.#patternsOf(scope, channel).size > 0)
      this.#options.onDropped(this.#patternSubscribers);
  }

  /** Takes a step for each subscriber and each pattern. */
  *#deliverAll(): Steps {
    for (const each of this.#messages) {
      const { scope, channel, message, bytes } = each;
      const sessions = this.#byChannel[scope].get(channel);
      if (sessions !== undefined) {
        yield* this.#pushToAll(sessions, [MESSAGES[scope], bulk(channel), bulk(message)], bytes);
      }
      for (const [pattern, subscribers] of currentOf(this.#patternsOf(scope, channel))) {
        yield 0;
        if (!subscribers.glob.matches(channel)) continue;
        const items = [PATTERN_MESSAGE, bulk(pattern), bulk(channel), bulk(message)];
        yield* this.#pushToAll(subscribers, items, bytes);
      }
      this.#messages.delete(each);
      this.#messageBytes -= bytes;
    }
  }

  *#pushToAll(sessions: ReadonlySet<SessionPort>, items: readonly Reply[], bytes: number): Steps {
    for (const session of currentOf(sessions)) {
      session.connection.push({ kind: 'push', items });
      yield writingMicros(bytes);
    }
  }

  #patternsOf(
    scope: ChannelScope,
    channel: ByteString,
  ): ReadonlyMap<ByteString, PatternSubscribers> {
    const mayMatch = scope === 'global' && this.#byPattern.size > 0 && !isWakeChannel(channel);
    return mayMatch ? this.#byPattern : NO_PATTERNS;
  }

  #count(session: SessionPort, nameBytes: number, otherBytes: number): void {
    const size = this.#sizes.get(session) ?? { nameBytes: 0, heldBytes: 0 };
    size.nameBytes += nameBytes;
    size.heldBytes += nameBytes + otherBytes;
    this.#sizes.set(session, size);
  }
}

interface Size {
  nameBytes: number;
  heldBytes: number;
}

/** Memory that a subscription takes in addition to its name and compiled pattern. */
const channelOverheadBytes = 200;
const patternOverheadBytes = 400;

class PatternSubscribers extends Set<SessionPort> {
  readonly glob: Glob;

  constructor(glob: Glob) {
    super();
    this.glob = glob;
  }
}

/** Patterns match neither shard channels nor wake-up channels, whose messages contain owners. */
const NO_PATTERNS: ReadonlyMap<ByteString, PatternSubscribers> = new Map();

/** Memory that a message takes in addition to its channel and text. */
const messageOverheadBytes = 128;

/** Estimates the time to write a message to a socket at the end of the turn. */
export function writingMicros(bytes: number): number {
  return 5 + bytes / 1_000;
}

/**
 * Yields only as many items as the collection has at the start. Otherwise, clients that keep
 * subscribing during a delivery could make it endless.
 */
export function* currentOf<Item>(
  items: Iterable<Item> & { readonly size: number },
): Generator<Item> {
  let left = items.size;
  for (const item of items) {
    if (left === 0) return;
    left -= 1;
    yield item;
  }
}

function channelsOf(session: SessionPort, scope: ChannelScope): Set<ByteString> {
  return scope === 'global' ? session.channels : session.shardChannels;
}

function remove(
  subscribers: Map<ByteString, Set<SessionPort>>,
  name: ByteString,
  session: SessionPort,
): void {
  const sessions = subscribers.get(name);
  if (sessions === undefined) return;
  sessions.delete(session);
  if (sessions.size === 0) subscribers.delete(name);
}
