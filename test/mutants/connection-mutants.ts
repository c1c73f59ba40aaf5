import { smallBuffers } from '../sim/profile.ts';
import type { Edit, Mutant } from './mutant.ts';

function mutant(name: string, breaks: string, nodes: number, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], nodes, profile: { batchClientCount: 1 } };
}

/** Mutants for the way of a request from a client's socket to its reply. */
export const connectionMutants: readonly Mutant[] = [
  mutant('half-close-drops', 'a half-close drops the reply of a command that may wait', 3, {
    file: 'src/connection/connection.ts',
    from: 'this.share.hasInputEnded = true;',
    to:
      'this.share.hasInputEnded = true; ' +
      "if (this.share.hasOpenWait) this.close('closed by the client');",
  }),
  mutant('reset-drops-requests', "a reset drops the requests that haven't started", 3, {
    file: 'src/connection/connection.ts',
    from: 'isIdle || isOld',
    to: 'true',
  }),
  {
    ...mutant('dead-client-runs', 'a single node runs the old requests of a dead client', 1, {
      file: 'src/connection/connection.ts',
      from: 'isIdle || isOld',
      to: 'isIdle',
    }),
    catcher: 'async-waits',
    profile: { faults: [], connectionLimits: smallBuffers },
  },
  mutant('half-close-cancels', 'a half-close loses the element that a wait has just got', 3, {
    file: 'src/routing/client-waits.ts',
    from: '(mayBeGone && isLock)',
    to: 'mayBeGone',
  }),
  {
    ...mutant('large-reply-dropped', 'a leader drops a large reply if the link is full', 3, {
      file: 'src/execution/request-receiver.ts',
      from: 'if (!isLarge)',
      to: 'if (true)',
    }),
    profile: {
      batchClientCount: 2,
      faults: [],
      connectionLimits: {},
      knobs: { shareCountMax: 1_024, sharedRequestCount: 8_192, shareBytesMax: 1_000_000 },
    },
  },
  mutant('trial-kept', 'a command that runs out of its trial is not rolled back', 1, {
    file: 'src/execution/execution.ts',
    from: 'context.attempt.discard();',
    to: ';',
  }),
];
