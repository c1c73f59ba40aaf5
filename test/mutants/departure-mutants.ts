import type { Edit, Mutant } from './mutant.ts';

const connectionLocks = 'src/routing/connection-locks.ts';
const waiting = 'src/execution/waiting.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'departures' };
}

/** Mutants for what a holder or a waiter leaves behind. */
export const departureMutants: readonly Mutant[] = [
  mutant('heartbeat-lock-released', 'a broken connection frees a lock with HEARTBEAT', {
    file: connectionLocks,
    from: '(needsHeartbeats && !isSilent) || ',
    to: '',
  }),
  mutant('extension-released', 'a broken connection ends the time of KEXTEND', {
    file: connectionLocks,
    from: ' || promisedMs > this.#nowMs',
    to: '',
  }),
  mutant('extension-detaches', 'the node stops extending after KEXTEND', {
    file: 'src/routing/router.ts',
    from: "command.name === 'kextend'",
    to: 'false',
  }),
  mutant('quit-keeps-lock', 'a lock with HEARTBEAT outlives QUIT', {
    file: connectionLocks,
    from: 'session.hasQuit',
    to: 'false',
  }),
  mutant('unsent-token-kept', 'a grant whose token was never sent stays', {
    file: connectionLocks,
    from: 'request.onDiscard = keepsGrant',
    to: 'request.onDiscard = true',
  }),
  mutant('remote-release-keeps-wait', "another node's release leaves its owner's wait", {
    file: waiting,
    from: '(reply.value !== 0 || ',
    to: '(true || ',
  }),
  mutant('release-ends-next-wait', "a release that frees a lease ends its owner's next wait", {
    file: waiting,
    from: '(reply.value !== 0 || ',
    to: '(',
  }),
];
