import { expect, test } from 'vitest';
import { TimeLimitExceeded } from '../../src/base/meter.ts';
import { ReplyError } from '../../src/client/errors.ts';
import { timeLimitReply } from '../../src/commands/context.ts';
import { findProblem } from '../../src/http/problem.ts';

test.each([
  [timeLimitReply(new TimeLimitExceeded(100)).text, 503],
  ['ERR syntax error', 400],
])('the reply "%s" gets the status %i', (text, status) => {
  expect(findProblem(new ReplyError(text))).toMatchObject({ status, message: text });
});
