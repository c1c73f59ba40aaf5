import type { ByteString } from '../../../src/base/byte-string.ts';
import { bulk, error, integer, NULL, type Reply, simple } from '../../../src/resp/reply.ts';
import { check, Violation } from '../checkers/violation.ts';

const invariant = 'replies are valid RESP';

/** Parses the text of one write, which consists of whole replies. */
export class ReplyParser {
  readonly #text: ByteString;
  readonly #protocol: 2 | 3;
  /** The number of bytes parsed so far. */
  at = 0;

  constructor(text: ByteString, protocol: 2 | 3 = 3) {
    this.#protocol = protocol;
    this.#text = text;
  }

  next(): Reply {
    const text = this.#text;
    const mark = text[this.at];
    const end = text.indexOf('\r\n', this.at);
    check(end > this.at, invariant, () => `incomplete reply: ${text.slice(-100)}`);
    const line = text.slice(this.at + 1, end);
    this.at = end + 2;
    switch (mark) {
      case '+':
        return simple(line);
      case '-':
        return error(line);
      case ':':
        return integer(Number(line));
      case '_':
        return NULL;
      case '$': {
        if (line === '-1' && this.#protocol === 2) return NULL;
        const value = text.slice(this.at, this.at + Number(line));
        this.at += Number(line) + 2;
        check(text.startsWith('\r\n', this.at - 2), invariant, () => `wrong length ${line}`);
        return bulk(value);
      }
      case '*':
        if (line === '-1' && this.#protocol === 2) return NULL;
        return { kind: 'array', items: repeat(line, () => this.next()) };
      case '>':
        return { kind: 'push', items: repeat(line, () => this.next()) };
      case '%':
        return { kind: 'map', entries: repeat(line, () => [this.next(), this.next()] as const) };
      default:
        throw new Violation(invariant, `unexpected type: ${mark}${line}`);
    }
  }
}

function repeat<Item>(count: string, next: () => Item): readonly Item[] {
  return Array.from({ length: Number(count) }, next);
}
