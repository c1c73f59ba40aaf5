import type { Reply } from '../../../src/resp/reply.ts';
import { type CollectionRequest, queueKeys, stringsOf } from '../clients/collection-request.ts';
import type { LeaseBook } from './lease-book.ts';
import { type Answer, answerOfError, type Span } from './reply-checker.ts';
import { check } from './violation.ts';

/**
 * Checks the replies to requests that use collections. At some moment between request and reply,
 * the model of the request must produce this reply and the state that was committed next. Queues
 * also deliver each element once, and lose one only if the reply to a removal was lost.
 */
export class CollectionChecker {
  readonly #book: LeaseBook;
  readonly #pushed = new Set<string>();
  readonly #delivered = new Set<string>();
  /** The number of removals from queues whose reply is missing. */
  #openPopCount = 0;
  checkedCount = 0;

  constructor(book: LeaseBook) {
    this.#book = book;
  }

  get deliveredCount(): number {
    return this.#delivered.size;
  }

  /** Records that a client sends a request. */
  sent({ args }: CollectionRequest): void {
    if (args[0] === 'LPOP') this.#openPopCount += 1;
  }

  check(request: CollectionRequest, reply: Reply, span: Span): Answer {
    const [name, key = '', element = ''] = request.args;
    const answer: Answer =
      reply.kind === 'error'
        ? answerOfError(request, reply.text)
        : { kind: 'done', token: undefined };
    if (name === 'LPOP' && answer.kind !== 'unknown') this.#openPopCount -= 1;
    if (reply.kind === 'error') return answer;
    this.checkedCount += 1;
    this.#checkState(request, reply, span);
    if (name === 'RPUSH') this.#pushed.add(element);
    if (name === 'LPOP' && reply.kind === 'bulk') {
      const isNew = !this.#delivered.has(reply.value);
      check(isNew, 'a queue delivers an element once', () => `${reply.value} of ${key}`);
      this.#delivered.add(reply.value);
    }
    return answer;
  }

  /** Checks at the end of a run that no acknowledged element is missing. */
  finish(): void {
    // Lost replies could explain the loss of every element.
    if (this.#pushed.size <= this.#openPopCount) return;
    const waiting = queueKeys.flatMap((key) => {
      const lease = this.#book.leaseAt(0, key, Number.POSITIVE_INFINITY);
      return lease === undefined ? [] : stringsOf(lease);
    });
    const found = new Set([...this.#delivered, ...waiting]);
    const missing = [...this.#pushed].filter((element) => !found.has(element));
    check(missing.length <= this.#openPopCount, 'a queue loses no element', () => {
      return `${missing.join(', ')} are missing, but only ${this.#openPopCount} replies were lost`;
    });
  }

  #checkState(request: CollectionRequest, reply: Reply, span: Span): void {
    const { key, args, run } = request;
    const versions = this.#book.versionsBetween(key, span.readAtMicros, span.answeredAtMicros);
    const values = versions.map(({ lease }) => lease?.value ?? '');
    const got = JSON.stringify(reply);
    const isExplained = values.some((before, at) => {
      const result = run(before);
      if (JSON.stringify(result.reply) !== got) return false;
      if (result.value === before) return true;
      // A script can change the key several times, but all changes are in one entry.
      const index = versions[at + 1]?.index;
      return values.some((after, later) => {
        return later > at && versions[later]?.index === index && after === result.value;
      });
    });
    check(isExplained, 'an acknowledged change of a collection is committed', () => {
      return `${args.join(' ')} got ${got}, the key was ${JSON.stringify(values)}`;
    });
  }
}
