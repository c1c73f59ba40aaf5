import { noClients, type ProfileFields } from '../sim/profile.ts';
import type { Edit, Mutant } from './mutant.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], nodes: 3, profile };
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
];
