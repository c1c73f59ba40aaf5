import { createRoute, z } from '@hono/zod-openapi';
import { type SSEStreamingApi, streamSSE } from 'hono/streaming';
import { Glob } from '../base/glob.ts';
import { jsonText } from '../base/json-text.ts';
import { limits } from '../base/limits.ts';
import { encodeText } from '../base/lossless-text.ts';
import { changeChannel, EventReader, trackingCommand } from '../inspection/lock-history.ts';
import type { Admission } from './admission.ts';
import type { Connection } from './connection.ts';
import { checkFields } from './fields.ts';
import { connect } from './login.ts';
import { findQuery } from './names.ts';
import { findProblem, Problem, problemOf } from './problem.ts';
import { query } from './schemas.ts';
import type { App, Backend } from './types.ts';

/** How often to send a comment, so that proxies keep an idle stream open. */
const heartbeatMs = 15_000;

const route = createRoute({
  method: 'get',
  path: '/v1/events',
  summary: 'Streams the events of locks as they happen (server-sent events)',
  request: {
    query: query.extend({
      pattern: z.string().default('*').openapi({ description: 'As in KEYS', example: 'order:*' }),
      lastEventId: z.string().optional().openapi({ description: 'Instead of the header' }),
    }),
    headers: z.object({
      'last-event-id': z.string().optional().openapi({ description: 'Sent on a reconnect' }),
    }),
  },
  responses: {
    200: {
      description:
        'The data of each message is the `name` of a lock and an event as in its history. A ' +
        'message of the type `missed` says that events may be missing, for example after a ' +
        'reconnect. Its data is the number of locks affected, or 0 if that is unknown',
    },
    default: problemOf('An error'),
  },
});

export function addEventRoute(app: App, backend: () => Backend, admission: Admission): void {
  checkFields(app, [route]);
  app.openapi(route, async (c) => {
    const pattern = findQuery(c, 'pattern') ?? '*';
    // A client that may not log in gets an error instead of a stream.
    await c.var.call('PING');
    // Nothing would read the stream, so it would never end.
    if (c.req.method === 'HEAD') return c.body(null);
    if (!admission.admit(c.env.incoming, 'stream')) {
      throw new Problem(503, 'too many clients receive events');
    }
    // Heartbeats keep the connection active, unless the client has stopped reading and the buffers
    // are full. Node.js then closes it.
    const socket = c.env.incoming.socket.setTimeout(limits.httpEventTimeoutMs);
    // A proxy may use the socket for another client's request next.
    c.env.outgoing.once('finish', () => socket.setTimeout(0));
    const connections: Connection[] = [];
    const open = (onMessage?: (message: unknown) => void): Connection => {
      const connection = connect(c, backend(), { onMessage });
      connections.push(connection);
      return connection;
    };
    const close = (): void => {
      admission.release(c.env.incoming);
      for (const connection of connections) connection.close();
    };
    const source = await openSource(pattern, open).catch((failure) => {
      close();
      throw failure;
    });
    // The server keeps no list of all events, so it can't repeat those between two connections.
    const lastId = c.req.header('last-event-id') ?? c.req.query('lastEventId');
    if (lastId) source.changes.addUnknown([]);
    const run = async (stream: SSEStreamingApi): Promise<void> => {
      try {
        await sendEvents(stream, source);
      } catch (failure) {
        // The stream ends when the client disconnects, or loses its permissions.
        if (findProblem(failure as Error) === undefined) throw failure;
      } finally {
        close();
      }
    };
    return streamSSE(c, run);
  });
}

type Source = Awaited<ReturnType<typeof openSource>>;

/** @throws ReplyError if the user may not receive events */
async function openSource(
  pattern: string,
  open: (onMessage?: (message: unknown) => void) => Connection,
) {
  const reader = open();
  const events = new EventReader(reader, await reader.call('TIME'), limits.httpEventLockCountMax);
  const changes = new Changes(pattern);
  // Null means that any lock may have changed.
  const tracker = open((names) =>
    Array.isArray(names) ? changes.add(names) : changes.addUnknown(events.names),
  );
  for (const connection of [reader, tracker]) connection.onClose = () => changes.end();
  const id = Number(await tracker.call('CLIENT', 'ID'));
  await tracker.call(...trackingCommand(pattern, id));
  await tracker.call('SUBSCRIBE', changeChannel);
  return { reader, tracker, events, changes };
}

/** Sends the events of all matching locks until a connection closes. */
async function sendEvents(
  stream: SSEStreamingApi,
  { reader, tracker, events, changes }: Source,
): Promise<void> {
  // An ID makes the client send `Last-Event-ID` when it reconnects, even before the first event.
  await stream.write(': connected\nid: 0\n\n');
  let sentCount = 0;
  const send = async (message: { event?: string; data: string }): Promise<void> => {
    sentCount += 1;
    await stream.writeSSE({ ...message, id: String(sentCount) });
  };
  for (;;) {
    await changes.wait(heartbeatMs);
    // Throws if a connection has closed.
    await Promise.all([reader.call('PING'), tracker.call('PING')]);
    const { names, missedCount } = changes.take(limits.httpEventsPerPause);
    if (missedCount !== undefined) await send({ event: 'missed', data: String(missedCount) });
    else if (names.length === 0) await stream.write(': heartbeat\n\n');
    const found = await Promise.all(names.map((name) => events.read(name)));
    // If the whole history of a lock is new, earlier events may have dropped out of it.
    const fullCount = found.filter(({ length }) => length >= limits.lockEventCountMax).length;
    if (fullCount > 0) await send({ event: 'missed', data: String(fullCount) });
    for (const [at, name] of names.entries()) {
      for (const event of found[at] ?? []) await send({ data: jsonText({ name, ...event }) });
    }
    await stream.sleep(limits.httpEventPauseMs);
  }
}

/** The names of locks that have changed since they were last taken from here. */
class Changes {
  /** Undefined for `*`, which as a `Glob` doesn't match the empty name. */
  readonly #glob: Glob | undefined;
  readonly #names = new Set<string>();
  #missedCount = 0;
  /** Whether an unknown number of locks may have changed. */
  #hasGap = false;
  #onChange = () => {};
  #hasEnded = false;

  constructor(pattern: string) {
    this.#glob = pattern === '*' ? undefined : new Glob(encodeText(pattern).toString('latin1'));
  }

  add(names: readonly string[]): void {
    for (const name of names) {
      if (this.#glob?.matches(encodeText(name).toString('latin1')) === false) continue;
      if (this.#names.size < limits.httpEventLockCountMax) this.#names.add(name);
      else if (!this.#names.has(name)) this.#missedCount += 1;
    }
    if (this.#names.size > 0) this.#onChange();
  }

  /** Notes that any lock may have changed. */
  addUnknown(likelyNames: readonly string[]): void {
    this.#hasGap = true;
    this.add(likelyNames);
    this.#onChange();
  }

  /** Resolves when there are changes, after a call to `end`, or after `ms`. */
  async wait(ms: number): Promise<void> {
    if (this.#names.size > 0 || this.#hasGap || this.#hasEnded) return;
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, ms);
      this.#onChange = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  /** Ends this wait and all later ones. */
  end(): void {
    this.#hasEnded = true;
    this.#onChange();
  }

  /** `missedCount` is undefined if no change was missed, and 0 if the number is unknown. */
  take(countMax: number): { names: readonly string[]; missedCount: number | undefined } {
    const names = [...this.#names].slice(0, countMax);
    for (const name of names) this.#names.delete(name);
    const missedCount = this.#hasGap ? 0 : this.#missedCount || undefined;
    this.#hasGap = false;
    this.#missedCount = 0;
    return { names, missedCount };
  }
}
