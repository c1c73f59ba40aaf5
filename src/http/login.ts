import { createRoute, z } from '@hono/zod-openapi';
import type { Context } from 'hono';
import { decodeText, isBinary } from '../base/lossless-text.ts';
import { findLoginUser } from '../client/connection/denials.ts';
import { Connection, type ConnectionOptions } from './connection.ts';
import { checkFields } from './fields.ts';
import { findQuery } from './names.ts';
import { Problem, problemOf, respond } from './problem.ts';
import { exactBytes, json, query } from './schemas.ts';
import type { App, Backend, Env } from './types.ts';

const user = createRoute({
  method: 'get',
  path: '/v1/user',
  summary: 'Checks the login, and returns its user',
  request: { query },
  responses: {
    200: {
      description: 'The user',
      content: json(z.object({ name: z.string(), nameBase64: exactBytes })),
    },
    default: problemOf('An error'),
  },
});

export function addUserRoute(app: App): void {
  checkFields(app, [user]);
  app.openapi(user, async (c) => respond(c, { name: (await c.var.getUser()).name }, 200));
}

type Listeners = Pick<ConnectionOptions, 'onLogin' | 'onMessage'>;

/** Opens a connection for this request alone. */
export function connect(c: Context<Env>, backend: Backend, listeners: Listeners = {}): Connection {
  const connection = logIn(c, backend, listeners);
  closeWithClient(c, () => connection.close());
  return connection;
}

/** Opens a connection with the credentials and the database of the request. */
export function logIn(
  c: Context<Env>,
  backend: Backend,
  { onLogin, onMessage }: Listeners,
): Connection {
  const { env, req } = c;
  const credentials = credentialsOf(req.header('authorization'));
  const db = findQuery(c, 'db');
  // Over TLS, the server may take the user from the client's certificate.
  const anonymousUser = 'encrypted' in env.incoming.socket ? undefined : 'default';
  return new Connection({
    accept: (client) => backend.connect(client, env.incoming.socket),
    setup: [
      ...(credentials === undefined ? [] : [['AUTH', ...credentials]]),
      ...(db === undefined ? [] : [['SELECT', db]]),
    ],
    user: credentials === undefined ? anonymousUser : findLoginUser(['AUTH', ...credentials]),
    onLogin,
    onMessage,
  });
}

/**
 * Calls `close` after the response, or when the client disconnects. A release is exempt: it must
 * still run, or its lock would stay.
 */
export function closeWithClient({ env, req }: Context<Env>, close: () => void): void {
  if (req.method === 'DELETE') return;
  // `req.raw.signal` reports the same event, but an `AbortSignal` is slow to create.
  env.outgoing.on('close', close);
  if (env.incoming.socket.destroyed) close();
}

/**
 * Returns the user and the password in an `Authorization` header. A bearer token is a password of
 * the user `default`, or `user:password`.
 */
function credentialsOf(header: string | undefined): readonly [string, string] | undefined {
  if (header === undefined) return undefined;
  const [, scheme = '', value = ''] = /^(\S+) +(\S.*)$/.exec(header) ?? [];
  const isBasic = scheme.toLowerCase() === 'basic';
  if (!isBasic && scheme.toLowerCase() !== 'bearer') {
    throw new Problem(401, 'the authorization must be Basic or Bearer');
  }
  const decoded = decodeText(isBasic ? Buffer.from(value, 'base64') : value);
  // curl sends a header as UTF-8, `fetch` and Python as Latin-1.
  const text = !isBasic && isBinary(decoded) ? value : decoded;
  const colon = text.indexOf(':');
  return [text.slice(0, Math.max(0, colon)) || 'default', text.slice(colon + 1)];
}
