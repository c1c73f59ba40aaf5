import type { Effect } from '../../../src/keyspace/effect.ts';
import { check, Violation } from './violation.ts';

export type Published = Extract<Effect, { kind: 'publish' }>;

/** A client subscribed to one channel on one node. */
export interface Listener {
  readonly nodeId: number;
  readonly channel: string;
  /** The position in the channel of the last message it received; 0 before the first. */
  lastHeard: number;
  /** The last position that its node may have skipped, because it installed a snapshot. */
  mayMissUpTo: number;
}

interface Message {
  readonly place: number;
  readonly committedAtMicros: number;
}

/**
 * Checks published messages: subscribers receive only committed messages, each once and in log
 * order. After its first message, a subscriber misses none unless a partition has reported a skip,
 * at which a server closes the subscriber.
 */
export class MessageChecker {
  readonly #channels = new Map<string, Map<string, Message>>();
  readonly #refused = new Set<string>();
  readonly #listeners = new Set<Listener>();
  #heard: (readonly [Listener, string])[] = [];
  readonly #now: () => number;
  committedCount = 0;
  heardCount = 0;

  /** @param now returns virtual time in microseconds */
  constructor(now: () => number) {
    this.#now = now;
  }

  /** Records a committed message. All messages in a simulation are unique. */
  committed({ channel, message }: Published): void {
    const messages = this.#channels.get(channel) ?? new Map<string, Message>();
    this.#channels.set(channel, messages);
    check(!messages.has(message), 'a message is published once', () => `${message} of ${channel}`);
    if (this.#refused.has(message)) {
      throw new Violation('a rejected message is never published', `${message} of ${channel}`);
    }
    messages.set(message, { place: messages.size + 1, committedAtMicros: this.#now() });
    this.committedCount += 1;
  }

  listens(nodeId: number, channel: string): Listener {
    const listener = { nodeId, channel, lastHeard: 0, mayMissUpTo: 0 };
    this.#listeners.add(listener);
    return listener;
  }

  ends(listener: Listener): void {
    this.#listeners.delete(listener);
  }

  /** Records that a partition of the node has reported that it skipped earlier messages. */
  skipped(nodeId: number): void {
    for (const listener of this.#listeners) {
      if (listener.nodeId !== nodeId) continue;
      listener.mayMissUpTo = this.#channels.get(listener.channel)?.size ?? 0;
    }
  }

  /**
   * Records a delivered message. `settle` checks it once all commits of the same event are known.
   */
  heard(listener: Listener, message: string): void {
    this.#heard.push([listener, message]);
  }

  /** Records that a publisher received a confirmation. */
  acknowledged(channel: string, message: string, answeredAtMicros: number): void {
    const known = this.#channels.get(channel)?.get(message);
    const inTime = known !== undefined && known.committedAtMicros <= answeredAtMicros;
    check(inTime, 'an acknowledged message is committed', () => `${message} of ${channel}`);
  }

  /** Records that a publisher received an error. */
  refused(channel: string, message: string): void {
    const known = this.#channels.get(channel)?.has(message) === true;
    check(!known, 'a rejected message is never published', () => `${message} of ${channel}`);
    this.#refused.add(message);
  }

  settle(): void {
    if (this.#heard.length === 0) return;
    const heard = this.#heard;
    this.#heard = [];
    for (const [listener, message] of heard) this.#check(listener, message);
  }

  #check(listener: Listener, message: string): void {
    const { nodeId, channel, lastHeard, mayMissUpTo } = listener;
    const known = this.#channels.get(channel)?.get(message);
    const where = (): string => `${message} of ${channel} at node ${nodeId}`;
    check(known !== undefined, 'only committed messages are delivered', where);
    const { place } = known;
    if (lastHeard > 0) {
      check(place > lastHeard, 'messages are delivered once and in order', where);
      check(place <= Math.max(lastHeard, mayMissUpTo) + 1, 'no message is skipped', () => {
        return `${where()} is message ${place}, after message ${lastHeard}`;
      });
    }
    listener.lastHeard = place;
    this.heardCount += 1;
  }
}
