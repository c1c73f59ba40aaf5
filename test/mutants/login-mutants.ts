import { noClients, type ProfileFields } from '../sim/profile.ts';
import type { Edit, Mutant } from './mutant.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], nodes: 3, profile };
}

function startMutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'user-starts' };
}

/** Nodes often restart or join, and accept clients before they know the users. */
const profile: ProfileFields = {
  ...noClients,
  clientCount: 1,
  loginClientCount: 3,
  faults: ['crash', 'add', 'replace'],
  faultEveryMs: 1_000,
  knobs: { usersWaitMs: 1 },
};

/** Mutants for logins and the setup of connections. The first two are bugs of 0.7.0. */
export const loginMutants: readonly Mutant[] = [
  mutant('setup-fails', 'a starting node answers a setup command with a transient error', {
    file: 'src/connection/dispatch.ts',
    from: 'mustHangUp(command, reply) && connection.hangUp(reply.text)',
    to: 'false',
  }),
  mutant('names-without-login', 'a starting node sends lock names to a client without a login', {
    file: 'src/connection/connection.ts',
    from: 'if (mayLackLogin(this.context))',
    to: 'if (false)',
  }),
  mutant('narrowed-subscriber', 'a subscriber keeps a channel that its user has lost', {
    file: 'src/commands/users/users.ts',
    from: '!permissions.allowsSubscription(each, false)',
    to: 'false',
  }),
  {
    ...mutant('overloaded-subscriber', 'an overloaded node keeps a revoked subscriber', {
      file: 'src/server/users.ts',
      from: 'session.connection.revoke();',
      to: 'services.turn.enqueue({ work: () => session.connection.revoke() });',
    }),
    profile: { ...profile, faults: [], overloadClientCount: 3 },
  },
  mutant('revoked-password', 'a connection outlasts the password with which it logged in', {
    file: 'src/commands/users/users.ts',
    from: 'isUsed && !user.passwords.includes(passwordHash)',
    to: 'false',
  }),
  startMutant('start-old-version', 'a node that has missed a change can no longer edit its user', {
    file: 'src/server/users-memory.ts',
    from: 'return isChanged ?',
    to: 'return isChanged && version === (lines.get(name)?.version ?? 0) ?',
  }),
  startMutant('start-unchanged-line', 'a start applies a line that has not changed', {
    file: 'src/server/users-memory.ts',
    from: 'return isChanged ?',
    to: 'return true ?',
  }),
  startMutant('start-revives', 'a start brings back a removed password', {
    file: 'src/commands/users/users.ts',
    from: 'retiredIds.has(id)',
    to: 'false',
  }),
  startMutant('start-forgets-line', 'every start submits a line that the leader has skipped', {
    file: 'src/server/users-memory.ts',
    from: 'submittedNames.has(name)',
    to: 'false',
  }),
  startMutant('start-overtaken', "another change of the user cancels a start's line", {
    file: 'src/server/users.ts',
    from: 'this.#overtaken(changes)',
    to: '[]',
  }),
  startMutant('start-remembers-early', 'a node remembers its lines before they are stored', {
    file: 'src/server/users.ts',
    from: 'const changes = this.anticipate();',
    to: 'const changes = this.anticipate(); this.#options.memory?.update(this.#file, changes);',
  }),
  startMutant('start-done-early', 'a node without a leader remembers its new requirepass', {
    file: 'src/server/users.ts',
    from: 'if (this.#isDone)',
    to: 'if (true)',
  }),
];
