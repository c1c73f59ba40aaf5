import type { Edit, Mutant } from './mutant.ts';

const file = 'src/routing/async-waits.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], nodes: 3, catcher: 'async-waits' };
}

/** Mutants for the waits with `ASYNC`. */
export const asyncWaitMutants: readonly Mutant[] = [
  mutant('release-keeps-wait', "a release doesn't cancel the wait of its connection", {
    file: 'src/routing/router.ts',
    from: 'share.asyncWaits?.cancelFor(release, session.db);',
    to: ';',
  }),
  mutant('cancel-stays-local', "the leader doesn't learn that a release has cancelled a wait", {
    file,
    from: 'this.#withdraw(wait.request, this.#share);',
    to: ';',
  }),
  {
    ...mutant('failed-cancel-forgotten', "a cancellation that a leader has lost isn't repeated", {
      file: 'src/routing/client-waits.ts',
      from: "share !== undefined && kind === 'error'",
      to: 'false',
    }),
    catcher: 'story',
    story: 'a cancellation that a deposed leader has lost still releases the grant',
  },
  {
    ...mutant('repeated-lock-denied', 'a repeated acquisition gets LATE for its own lock', {
      file: 'src/routing/fate.ts',
      from: 'deniesEffect ? uncertain(leaderLost) : reply',
      to: 'reply',
    }),
    catcher: 'story',
    story: 'after a snapshot, an acquisition never gets LATE for a lock that it holds',
  },
  mutant('cancelled-try-joins', 'a wait that is cancelled in its first run still joins', {
    file,
    from: 'wait.refusal = nil;',
    to: ';',
  }),
  mutant('close-keeps-waits', 'a closed connection keeps its waits and unfetched grants', {
    file: 'src/routing/router.ts',
    from: 'client.share.asyncWaits?.cancelAll();',
    to: ';',
  }),
  mutant('unwritten-token-kept', "a token that isn't written as a reply isn't released", {
    file,
    from: 'answer.onDiscard = () => this.#discard(wait);',
    to: ';',
  }),
  mutant('discarded-grant-kept', 'a lock stays although a reset has discarded its grant', {
    file: 'src/connection/replies.ts',
    from: 'this.#discarded?.push(item);',
    to: ';',
  }),
  mutant('unwritten-poll-kept', "the grants in an unwritten reply to KPOLL aren't released", {
    file,
    from: 'request.onDiscard = () => {',
    to: 'request.onDiscard = () => { return;',
  }),
  mutant('result-repeated', 'KPOLL returns a result twice', {
    file,
    from: 'this.#finished.splice(0,',
    to: 'this.#finished.slice(0,',
  }),
];
