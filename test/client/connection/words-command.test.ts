import { expect, test } from 'vitest';
import { decodeText } from '../../../src/base/lossless-text.ts';
import { WordsCommand } from '../../../src/client/connection/words-command.ts';

test.each([
  ['ASCII', Buffer.from('job')],
  ['empty', Buffer.alloc(0)],
  ['UTF-8', Buffer.from('größe 🔒')],
  ['bytes that are no UTF-8', Buffer.from([0xff, 0xc3, 0xa4, 0x80])],
])('a word that is %s keeps its bytes', (_, bytes) => {
  const command = new WordsCommand('KLOCK', ['KLOCK', decodeText(bytes), 'ä', 1_000]);
  const start = `*4\r\n$5\r\nKLOCK\r\n$${bytes.length}\r\n`;
  const parts = [Buffer.from(start), bytes, Buffer.from('\r\n$2\r\nä\r\n$4\r\n1000\r\n')];
  expect(Buffer.from(command.toWritable())).toEqual(Buffer.concat(parts));
});
