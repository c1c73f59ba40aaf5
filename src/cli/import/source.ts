import { findErrorKind } from '../../base/error-kind.ts';
import { FencepostError, messageOf } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { encodeText } from '../../base/lossless-text.ts';
import type { Words } from '../../client/command-keys.ts';
import { Connection } from '../../client/connection/connection.ts';
import { ReplyError } from '../../client/errors.ts';
import { timerMsMax } from '../../client/runtime.ts';
import { exitCodes } from '../exit-codes.ts';
import { addressOf, type Info, RedisFailure, type RedisServer } from '../operate/redis-servers.ts';
import { loginCommands } from '../send-command.ts';
import {
  isKeyType,
  type KeyCopy,
  type KeyType,
  keyTypes,
  type Outcome,
  skipped,
  splitByWeight,
} from './key-copy.ts';

/** A key whose value is small enough to be read. */
interface MeasuredKey {
  readonly kind: 'measured';
  readonly key: string;
  readonly type: KeyType;
  readonly bytes: number;
}

const scanCount = 1_000;

/** Values are read in groups of this size, which bounds the memory of an import. */
const groupBytesMax = 4 * 1024 * 1024;

/** Redis' own overhead is far smaller, so a collection that uses more can't fit into Fencepost. */
const memoryUsageBytesMax = 4 * limits.collectionBytesMax;

const readTriesMax = 3;

/** Idle connections are closed, and the import can wait for Fencepost for long. */
const pingMs = 5_000;

/**
 * Reads the keys of one Redis master. It never reconnects: another server may have taken over the
 * address, and would skip keys if it continued the scan.
 */
export class Source {
  /** The patterns that have matched a key so far. */
  readonly matched = new Set<string>();
  readonly #server: RedisServer;
  readonly #connection: Connection;
  readonly #hasFieldExpiry: boolean;
  readonly #pinger: NodeJS.Timeout;

  constructor(server: RedisServer, info: Info) {
    const { timeoutMs, login } = server;
    const limit = timeoutMs > 0 && { commandTimeout: Math.min(timeoutMs, timerMsMax) };
    const tuning = { ...limit, disableClientInfo: true };
    this.#server = server;
    this.#connection = new Connection(addressOf(server), { tls: login.tls }, tuning);
    this.#hasFieldExpiry = hasFieldExpiry(info);
    // The next command reports a failure.
    this.#pinger = setInterval(() => this.#send(['PING']).catch(() => {}), pingMs);
  }

  /**
   * Yields the matching keys in groups. As with SCAN, a key can appear twice.
   *
   * @throws RedisFailure
   */
  async *read(patterns: readonly string[]): AsyncGenerator<readonly (KeyCopy | Outcome)[]> {
    try {
      await this.#connection.open();
      for (const words of loginCommands(this.#server.login)) await this.#send(words);
      for (const pattern of patterns) yield* this.#scan(pattern);
    } catch (failure) {
      const address = addressOf(this.#server);
      throw failure instanceof ReplyError || failure instanceof FencepostError
        ? new RedisFailure(`${address}: ${failure.message}`, exitCodes.failed)
        : new RedisFailure(
            `no reply from ${address}: ${messageOf(failure)}`,
            exitCodes.unavailable,
          );
    }
  }

  close(): void {
    clearInterval(this.#pinger);
    this.#connection.close();
  }

  async *#scan(pattern: string): AsyncGenerator<readonly (KeyCopy | Outcome)[]> {
    let cursor = '0';
    do {
      const reply = await this.#send(['SCAN', cursor, 'MATCH', pattern, 'COUNT', scanCount]);
      const [next, keys] = listOf(reply);
      cursor = String(next);
      const names = [...new Set(listOf(keys).map(String))];
      if (names.length > 0) this.matched.add(pattern);
      const found = await Promise.all(names.map((key) => this.#measure(key)));
      yield found.filter((each) => each.kind !== 'measured');
      const measured = found.filter((each) => each.kind === 'measured');
      for (const group of splitByWeight(measured, groupBytesMax, ({ bytes }) => bytes)) {
        yield await Promise.all(group.map((each) => this.#readKey(each, readTriesMax)));
      }
    } while (cursor !== '0');
  }

  /** Finds the type and size first, so that Redis never has to send a huge value. */
  async #measure(key: string, triesLeft = readTriesMax): Promise<MeasuredKey | Outcome> {
    if (triesLeft === 0) return skipped(key, 'changing', 'it changed each time that it was read');
    try {
      const type = String(await this.#send(['TYPE', key]));
      if (type === 'none') return { kind: 'gone', key };
      if (!isKeyType(type)) return skipped(key, 'unsupported', `Fencepost has no type ${type}`);
      const size = Number(await this.#send([keyTypes[type].size, key]));
      const [sizeMax, unit] =
        type === 'string' ? [limits.valueBytesMax, 'bytes'] : [limits.elementCountMax, 'elements'];
      if (size > sizeMax) return tooLarge(key, `it has ${size} ${unit}`, sizeMax);
      const bytes = type === 'string' ? size : await this.#memoryUsage(key);
      if (bytes <= memoryUsageBytesMax) return { kind: 'measured', key, type, bytes };
      return tooLarge(key, `it uses ${bytes} bytes`, limits.collectionBytesMax);
    } catch (failure) {
      return isWrongType(failure) ? this.#measure(key, triesLeft - 1) : refusalOf(key, failure);
    }
  }

  /** If Redis refuses the command, returns a size that keeps the groups small. */
  async #memoryUsage(key: string): Promise<number> {
    try {
      return Number(await this.#send(['MEMORY', 'USAGE', key, 'SAMPLES', 0]));
    } catch (failure) {
      if (failure instanceof ReplyError) return groupBytesMax / 16;
      throw failure;
    }
  }

  async #readKey({ key, type }: MeasuredKey, triesLeft: number): Promise<KeyCopy | Outcome> {
    try {
      const [command, ...options] = keyTypes[type].read;
      // PTTL comes last, because in Redis 5 and 6 a key can expire within a transaction.
      const commands: readonly Words[] = [['MULTI'], [command, key, ...options], ['PTTL', key]];
      const replies = await Promise.all([...commands, ['EXEC']].map((each) => this.#send(each)));
      const [value, ttlMs] = listOf(replies.at(-1));
      if (ttlMs === -2) return { kind: 'gone', key };
      if (value instanceof Error) {
        const again = await this.#measure(key, triesLeft - 1);
        return again.kind === 'measured' ? await this.#readKey(again, triesLeft - 1) : again;
      }
      const words = [value].flat().map(String);
      // Redis has rounded the time down.
      const copy = { key, type, words, ttlMs: ttlMs === -1 ? -1 : Number(ttlMs) + 1 };
      return findExcess(copy) ?? (await this.#findFieldExpiry(copy)) ?? { kind: 'copy', ...copy };
    } catch (failure) {
      return refusalOf(key, failure);
    }
  }

  async #findFieldExpiry({
    key,
    type,
    words,
  }: Omit<KeyCopy, 'kind'>): Promise<Outcome | undefined> {
    if (type !== 'hash' || !this.#hasFieldExpiry) return undefined;
    const fields = words.filter((_, at) => at % 2 === 0);
    const times = listOf(await this.#send(['HPTTL', key, 'FIELDS', fields.length, ...fields]));
    if (times.some((ms) => Number(ms) >= 0)) {
      return skipped(key, 'unsupported', 'Fencepost has no expiry for the fields of a hash');
    }
    if (times.every((ms) => ms === -1)) return undefined;
    return skipped(key, 'changing', 'a field expired or was deleted while it was read');
  }

  #send(words: Words): Promise<unknown> {
    return this.#connection.send(words);
  }
}

/** Returns whether any hash has a field that expires, in the words of Redis or Valkey. */
export function hasFieldExpiry(info: Info): boolean {
  return [...info.values()].some((line) =>
    /,(subexpiry|keys_with_volatile_items)=[1-9]/.test(line),
  );
}

/** Returns an outcome if a key exceeds one of Fencepost's limits. */
function findExcess({ key, type, words }: Omit<KeyCopy, 'kind'>): Outcome | undefined {
  const { keyBytesMax, valueBytesMax, collectionBytesMax } = limits;
  const keyBytes = encodeText(key).length;
  if (keyBytes > keyBytesMax) return tooLarge(key, `its name has ${keyBytes} bytes`, keyBytesMax);
  const wordBytesMax = type === 'string' || type === 'list' ? valueBytesMax : keyBytesMax;
  const texts = type === 'zset' ? words.filter((_, at) => at % 2 === 0) : words;
  const sizes = texts.map((text) => encodeText(text).length);
  const long = sizes.find((bytes) => bytes > wordBytesMax);
  if (long !== undefined) return tooLarge(key, `an element has ${long} bytes`, wordBytesMax);
  const total = sizes.reduce((sum, bytes) => sum + bytes, 0);
  if (total <= collectionBytesMax) return undefined;
  return tooLarge(key, `it has ${total} bytes`, collectionBytesMax);
}

function tooLarge(key: string, size: string, limit: number): Outcome {
  return skipped(key, 'too-large', `${size}, and Fencepost allows ${limit}`);
}

/** Returns an outcome if the failure concerns only this key, and otherwise throws it. */
function refusalOf(key: string, failure: unknown): Outcome {
  if (failure instanceof ReplyError) {
    const { message } = failure;
    if (/^(MOVED|ASK) /.test(message)) return skipped(key, 'changing', 'its slot has moved');
    if (findErrorKind(message) === 'access-denied')
      return skipped(key, 'refused', `Redis: ${message}`);
  }
  throw failure;
}

function isWrongType(failure: unknown): boolean {
  return failure instanceof ReplyError && failure.code === 'WRONGTYPE';
}

function listOf(reply: unknown): readonly unknown[] {
  if (Array.isArray(reply)) return reply;
  throw new Error('the reply is not a list');
}
