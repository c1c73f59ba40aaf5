import { type Answer, plainReply } from '../harness/small-client.ts';

/** @param expected the first word of each reply */
export function assertReplies(answers: readonly Answer[], expected: string): void {
  assertSame(answers.map((answer) => `${plainReply(answer)}`.split(' ')[0]).join(' '), expected);
}

export function assertSame(actual: string | undefined, expected: string): void {
  if (actual !== expected) throw new Error(`expected ${expected}, but got ${actual}`);
}
