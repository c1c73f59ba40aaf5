import type { Edit, Mutant } from './mutant.ts';

const heartbeats = 'src/routing/heartbeats.ts';
const connectionLocks = 'src/routing/connection-locks.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], nodes: 1 };
}

/** Mutants for the rules of `KLOCK … SESSION HEARTBEAT`. */
export const heartbeatMutants: readonly Mutant[] = [
  mutant('silence-ignored', 'a silent holder keeps its lock', {
    file: heartbeats,
    from: 'return silenceMs;',
    to: 'return 0;',
  }),
  mutant('heartbeats-ignored', 'a holder loses its lock although it sends heartbeats', {
    file: heartbeats,
    from: 'session.connection.takeSignOfLife() || heard === undefined',
    to: 'heard === undefined',
  }),
  mutant('silence-too-short', 'a holder loses its lock before the time to live has passed', {
    file: connectionLocks,
    from: 'measureSilenceMs(session) >= silenceMsMax',
    to: 'measureSilenceMs(session) >= 0.8 * silenceMsMax',
  }),
];
