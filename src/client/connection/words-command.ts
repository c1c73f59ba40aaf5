import { Command } from 'ioredis';
import { encodeText, isBinary } from '../../base/lossless-text.ts';
import type { Words } from '../command-keys.ts';

/** ioredis looks a name up eight times, and converts it each time unless it is in lower case. */
const lowerCaseNames = new Map(
  ['KLOCK', 'KUNLOCK', 'KEXTEND', 'KPOLL'].map((name) => [name, name.toLowerCase()]),
);

/**
 * A command that sends its words as they are. They are lossless text, whose bytes ioredis would
 * replace unless they are UTF-8. It would also flatten and convert them, which is slow.
 */
export class WordsCommand extends Command {
  readonly #words: Words;

  /** @param name decides how ioredis treats the reply */
  constructor(name: string, words: Words) {
    super(lowerCaseNames.get(name) ?? name);
    this.#words = words;
    // Only tracing libraries read these.
    if (name !== '') this.args = words.slice(1);
  }

  override toWritable(): string | Buffer {
    let text = `*${this.#words.length}\r\n`;
    let hasBytes = false;
    for (const word of this.#words) {
      const part = `${word}`;
      const isBytes = isBinary(part);
      text += `$${Buffer.byteLength(isBytes ? encodeText(part) : part)}\r\n${part}\r\n`;
      hasBytes ||= isBytes;
    }
    return hasBytes ? encodeText(text) : text;
  }
}
