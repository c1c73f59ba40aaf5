import { type ProfileFields, reliableFrames } from '../sim/profile.ts';
import type { Edit, Mutant } from './mutant.ts';

const file = 'src/routing/async-waits.ts';

const calm: ProfileFields = {
  faults: [],
  safetyMs: 30_000,
  network: { delayMicrosMax: 3_000, ...reliableFrames },
};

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
    from: 'this.#options.waits.withdraw(wait.request, this.#share);',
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
    from: 'wait.refusal = result;',
    to: ';',
  }),
  mutant('close-keeps-waits', 'a closed connection keeps its waits and unfetched grants', {
    file: 'src/routing/router.ts',
    from: "client.share.asyncWaits?.endAll('closing');",
    to: ';',
  }),
  mutant('unwritten-token-kept', "a token that isn't written as a reply isn't released", {
    file,
    from: 'answer.onDiscard = discard;',
    to: ';',
  }),
  mutant('discarded-grant-kept', 'a lock stays although a reset has discarded its grant', {
    file: 'src/connection/replies.ts',
    from: 'this.#discarded?.push(item);',
    to: ';',
  }),
  mutant('unwritten-poll-kept', "the grants in an unwritten reply to KPOLL aren't released", {
    file,
    from: 'const withdraw = (): void => {',
    to: 'const withdraw = (): void => { return;',
  }),
  {
    ...mutant('silent-connection-served', 'a silent connection keeps getting locks', {
      file,
      from: 'this.#passOver();',
      to: ';',
    }),
    profile: calm,
  },
  {
    ...mutant('silent-grant-kept', "a silent connection keeps the grants that it hasn't fetched", {
      file,
      from: 'if (!mayHaveLocks(wait.request))',
      to: '',
    }),
    profile: calm,
  },
  {
    ...mutant('revoked-token-returned', 'KPOLL returns a token that a silence has revoked', {
      file,
      from: "this.#finished = this.#finished.filter(({ state }) => state === 'finished');",
      to: ';',
    }),
    profile: calm,
  },
  {
    ...mutant('written-token-revoked', 'a silence revokes a token that was written', {
      file,
      from: "if (state === 'passed' || state === 'over')",
      to: "if (state === 'passed')",
    }),
    profile: calm,
  },
  {
    ...mutant('closing-gives-nil', 'a node that closes a connection ends its waits with nil', {
      file,
      from: 'this.#cancel(wait, endings[reason]);',
      to: 'this.#cancel(wait, nilOf(wait.command));',
    }),
    catcher: 'story',
    story: 'a node that closes a connection ends its waits with an error',
  },
  mutant('wait-count-leaks', 'a connection still counts the waits that have ended', {
    file,
    from: 'Number(isCounted(state)) - Number(isCounted(from))',
    to: 'Math.max(0, Number(isCounted(state)) - Number(isCounted(from)))',
  }),
  mutant('wait-bytes-leak', 'a connection still counts some bytes of each wait that has ended', {
    file,
    from: 'this.#bytes += change * bytesOf(wait);',
    to: 'this.#bytes += change * bytesOf(wait) + Number(change < 0) * 1_000;',
  }),
  mutant('wait-room-leaks', 'a wait that has ended keeps its room on the node', {
    file,
    from: 'if (needsRoom(state) !== needsRoom(from))',
    to: 'if (needsRoom(state) && !needsRoom(from))',
  }),
  mutant('result-repeated', 'KPOLL returns a result twice', {
    file,
    from: 'this.#finished.splice(0,',
    to: 'this.#finished.slice(0,',
  }),
];
