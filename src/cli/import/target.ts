import { createHash, randomUUID } from 'node:crypto';
import { findErrorKind } from '../../base/error-kind.ts';
import { assert, FencepostError } from '../../base/errors.ts';
import { importClientName } from '../../base/recovery-text.ts';
import type { Words } from '../../client/command-keys.ts';
import { ReplyError } from '../../client/errors.ts';
import { type ClientOptions, readSettings } from '../../client/options/settings.ts';
import { isTemporary } from '../../client/routing/failures.ts';
import { Nodes } from '../../client/routing/nodes.ts';
import { type KeyCopy, keyTypes, type Outcome, skipped, splitByWeight } from './key-copy.ts';
import { mergeScript } from './merge-script.ts';
import { recordNameOf, sideNameOf } from './side-names.ts';

/** Part of a collection, small enough for the time limit of a script. */
interface Chunk {
  /** The index of its first element. */
  readonly offset: number;
  readonly words: readonly string[];
}

const chunkElementCountMax = 500;

const chunkLengthMax = 512 * 1024;

/** Long enough for a failover. */
const replyMsDefault = 30_000;

/** A server that works replies within four seconds, so a busy one gets no second copies. */
const patienceMs = 5_000;

const scriptSha1 = createHash('sha1').update(mergeScript).digest('hex');

/** Writes keys to Fencepost. It repeats a request through other nodes until one replies. */
export class Target {
  readonly database: number;
  /** Whether the user's permissions have prevented a record. */
  lacksRecords = false;
  readonly #nodes: Nodes;
  readonly #limitMs: number;
  readonly #isDryRun: boolean;

  /** @param database applies unless the options name one */
  constructor(options: ClientOptions, database: number, isDryRun: boolean) {
    const given = readSettings(options, '');
    const named = given.loginOf(given.addresses[0] ?? '').database;
    // Clients with this URL use database 0, but an unchanged client option keeps the number.
    if (named === undefined && database !== 0 && String(options.nodes).includes('://')) {
      const what = `the keys are in database ${database} of Redis, but Fencepost's URL names none`;
      const advice = `add --db 0 or --db ${database}, whichever your clients use in Fencepost`;
      throw new FencepostError('BAD_OPTION', `${what}: ${advice}`);
    }
    this.database = named ?? database;
    const settings = readSettings({ ...options, database: this.database }, importClientName);
    this.#nodes = new Nodes(settings.addresses, settings);
    this.#limitMs = settings.timeoutMs ?? replyMsDefault;
    this.#isDryRun = isDryRun;
  }

  /**
   * Ensures that the import never writes to Redis, whose reply is `unknown command`.
   *
   * @throws ReplyError, or FencepostError if no node replies
   */
  async confirmFencepost(): Promise<void> {
    try {
      await this.#request('fencepost-import', ['KGET', 'fencepost-import']);
    } catch (failure) {
      if (!(failure instanceof ReplyError && failure.code === 'NOPERM')) throw failure;
    }
  }

  /** @throws ReplyError or FencepostError if the failure would also affect other keys */
  async write(copy: KeyCopy): Promise<Outcome> {
    try {
      return await this.#write(copy);
    } catch (failure) {
      if (!(failure instanceof ReplyError) || affectsAllKeys(failure)) throw failure;
      const reason = failure.message.replace(/ script: [0-9a-f]{40}.*/s, '');
      return skipped(copy.key, 'refused', `Fencepost: ${reason}`);
    }
  }

  close(): void {
    void this.#nodes.close(); // It never rejects, and has no release to wait for.
  }

  /** A large collection is built in a draft, so that clients never see a part of it. */
  async #write(copy: KeyCopy, mode = this.#isDryRun ? 'dry-run' : 'write'): Promise<Outcome> {
    const { key, type, ttlMs, words } = copy;
    const chunks = chunksOf(copy);
    const count = words.length / keyTypes[type].wordsPerElement;
    const draft = chunks.length > 1 && mode === 'write' ? [sideNameOf(key, randomUUID())] : [];
    let outcome: Outcome = { kind: 'unchanged', key };
    let isMerging = false;
    for (const chunk of chunks) {
      const hasFields = type === 'hash' && ttlMs === -1;
      const fields = hasFields ? chunk.words.filter((_, at) => at % 2 === 0) : [];
      const records = [recordNameOf(key), ...fields.map((field) => recordNameOf(key, field))];
      const args: Words = [isMerging ? 'merge' : mode, type, ttlMs, count, chunk.offset];
      const runWith = (names: readonly string[]) => {
        const keys = [key, ...names, ...(isMerging ? [] : draft)];
        return this.#run(key, [keys.length, ...keys, ...args, ...chunk.words]);
      };
      const [kind, detail] = await runWith(records).catch((failure: unknown) => {
        if (!(failure instanceof ReplyError && failure.code === 'NOPERM')) throw failure;
        return runWith(records.map(() => key));
      });
      if (kind === 'staged') continue;
      if (kind === 'appeared') return await this.#write(copy, 'merge');
      if (kind === 'copied') return { kind, key };
      if (kind === 'conflict' || kind === 'changing' || kind === 'refused') {
        return skipped(key, kind, String(detail));
      }
      if (kind === 'kept') {
        outcome = skipped(key, 'conflict', String(detail));
      } else if (kind === 'raised' || kind === 'extended') {
        if (outcome.kind !== 'skipped') outcome = { kind, key, ...(detail && { detail }) };
      } else {
        assert(kind === 'unchanged', 'the script returns a known outcome');
      }
      isMerging = !this.#isDryRun;
    }
    return outcome;
  }

  async #run(key: string, args: Words): Promise<readonly string[]> {
    const suffix = this.#isDryRun ? '_RO' : '';
    const reply = await this.#request(key, [`EVALSHA${suffix}`, scriptSha1, ...args]).catch(
      (failure: unknown) => {
        if (!(failure instanceof ReplyError && failure.code === 'NOSCRIPT')) throw failure;
        return this.#request(key, [`EVAL${suffix}`, mergeScript, ...args]);
      },
    );
    const words = [reply].flat().map(String);
    if (words[0] !== 'unrecorded') return words;
    this.lacksRecords = true;
    return words.slice(1);
  }

  async #request(key: string, words: Words): Promise<unknown> {
    return (await this.#nodes.request(words, { key, limitMs: this.#limitMs, patienceMs })).reply;
  }
}

function affectsAllKeys(failure: ReplyError): boolean {
  if (isTemporary(failure) || ['OOM', 'NOAUTH', 'WRONGPASS'].includes(failure.code)) return true;
  return findErrorKind(failure.message) === 'command-denied';
}

function chunksOf({ type, words }: KeyCopy): readonly Chunk[] {
  const step = keyTypes[type].wordsPerElement;
  if (words.length === step) return [{ offset: 0, words }];
  const elements = Array.from({ length: words.length / step }, (_, at) => at);
  const wordsOf = (first: number, count: number): readonly string[] =>
    words.slice(first * step, (first + count) * step);
  const weigh = (at: number): number =>
    Math.max(wordsOf(at, 1).join('').length, chunkLengthMax / chunkElementCountMax);
  return splitByWeight(elements, chunkLengthMax, weigh).map(({ 0: offset = 0, length }) => ({
    offset,
    words: wordsOf(offset, length),
  }));
}
