import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';

export interface Question {
  readonly text: string;
  /** Matches the answers that agree. */
  readonly agreement: RegExp;
  /** Whether the user has agreed in advance, with `--yes`. */
  readonly yes: boolean | undefined;
  /** False if the user couldn't answer, although the input may be a terminal. */
  readonly canAsk?: boolean;
}

interface Terminal {
  readonly input: Readable & { readonly isTTY?: boolean };
  readonly output: Writable;
}

/** Asks before a step that can't be undone. Without a terminal, only `--yes` agrees. */
export async function confirm(
  { text, agreement, yes, canAsk = true }: Question,
  { input, output }: Terminal = { input: process.stdin, output: process.stderr },
): Promise<'agreed' | 'declined' | 'unasked'> {
  if (yes === true) return 'agreed';
  if (!canAsk || input.isTTY !== true) return 'unasked';
  output.write(text);
  const lines = createInterface({ input });
  // Unlike `question`, this also returns at the end of the input.
  const { value: answer = '' } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  return agreement.test(answer.trim()) ? 'agreed' : 'declined';
}
