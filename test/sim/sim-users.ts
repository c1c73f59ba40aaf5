import { FIRST_USER } from '../../src/commands/users/user.ts';
import type { Users } from '../../src/commands/users/users.ts';

/** The user of all clients that don't test logins. It may do everything, and never changes. */
export const app = { name: 'app', password: 'app-password' } as const;

/** Gives a starting node the users that apply until partition 0 has any. */
export function setFirstUsers(users: Users): void {
  const user = { ...FIRST_USER, noPassword: false, passwords: [users.sha256Hex(app.password)] };
  users.setFirst(new Map([[app.name, user]]));
}
