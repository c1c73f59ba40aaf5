import type { Edit, Mutant } from './mutant.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'pollers' };
}

/** Mutants for the turn of the clients that poll for a lock with a queue. */
export const pollerMutants: readonly Mutant[] = [
  mutant('queue-never-pauses', 'a queue starves the clients that poll', {
    file: 'src/execution/wait-queue.ts',
    from: ' && !this.#maybePause(place)',
    to: '',
  }),
  mutant('polled-locks-stay', 'the table of polled locks is never cleaned up', {
    file: 'src/execution/pollers.ts',
    from: 'lock.isQuietFor(quietMsMax, nowMs)',
    to: 'false',
  }),
  mutant('pollers-twice', 'pollers get two turns in a row', {
    file: 'src/execution/polled-lock.ts',
    from: ' || this.#servedMs === undefined',
    to: '',
  }),
  mutant('pause-outlasts-poller', 'a lock stays free for a poller that has gone', {
    file: 'src/execution/pollers.ts',
    from: 'nowMs >= lock.pauseEndMs',
    to: 'false',
  }),
  mutant('wait-takes-pause', 'a new wait passes the queue while it pauses', {
    file: 'src/commands/locks/locks.ts',
    from: 'mayWait(context, options) && context.isPollersTurn(db, key)',
    to: 'false',
  }),
];
