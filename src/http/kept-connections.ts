import { timingSafeEqual } from 'node:crypto';
import type { Socket } from 'node:net';
import type { Context } from 'hono';
import type { Connection } from './connection.ts';
import { closeWithClient, logIn } from './login.ts';
import { findQuery } from './names.ts';
import type { Backend, Env } from './types.ts';

/*
 * A session and its login cost as much as a lock command, so a socket keeps its connection for its
 * next request. A proxy sends the requests of many clients through one socket, and a request must
 * get exactly what a new connection would give it. So it uses the kept one only if it has the same
 * credentials and database, and if no user has changed since the login (`ServerEnd.resume`).
 */

/** The connection of one request. */
export interface Loan {
  readonly connection: Connection;
  /** Ends the request. Its commands that haven't been answered are cancelled. */
  readonly end: () => void;
}

interface Kept {
  readonly connection: Connection;
  readonly backend: Backend;
  readonly authorization: string | undefined;
  readonly db: string | undefined;
}

/** Empty while a request has the connection, so an overlapping request opens its own. */
interface Slot {
  kept: Kept | undefined;
}

const slots = new WeakMap<Socket, Slot>();

/**
 * Like `connect`, but the connection may be that of the socket's last request.
 *
 * @param onLogin see `ConnectionOptions`
 */
export function borrowConnection(c: Context<Env>, backend: Backend, onLogin: () => void): Loan {
  const { socket } = c.env.incoming;
  const slot = slots.getOrInsertComputed(socket, addSlot);
  const login = { backend, authorization: c.req.header('authorization'), db: findQuery(c, 'db') };
  const { kept } = slot;
  slot.kept = undefined;
  const isReused =
    kept !== undefined && isSameLogin(kept, login) && kept.connection.resume(onLogin);
  if (!isReused) kept?.connection.close();
  const own = isReused ? kept : { connection: logIn(c, backend, { onLogin }), ...login };
  const { connection } = own;
  let isLent = true;
  closeWithClient(c, () => isLent && connection.close());
  const end = (): void => {
    isLent = false;
    if (socket.destroyed || slot.kept !== undefined || !connection.isClean) connection.close();
    else slot.kept = own;
  };
  return { connection, end };
}

function addSlot(socket: Socket): Slot {
  const slot: Slot = { kept: undefined };
  socket.once('close', () => slot.kept?.connection.close());
  return slot;
}

function isSameLogin(kept: Kept, login: Omit<Kept, 'connection'>): boolean {
  if (kept.backend !== login.backend || kept.db !== login.db) return false;
  const [one, other] = [kept.authorization, login.authorization];
  if (one === undefined || other === undefined) return one === other;
  // The time of the comparison must not reveal the password of another client of the proxy.
  const bytes = [Buffer.from(one, 'latin1'), Buffer.from(other, 'latin1')] as const;
  return one.length === other.length && timingSafeEqual(...bytes);
}
