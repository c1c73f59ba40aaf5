import type { Socket } from 'node:net';
import type { HttpBindings } from '@hono/node-server';
import type { OpenAPIHono } from '@hono/zod-openapi';
import type { ClientEnd, Connection, ServerEnd } from './connection.ts';

/** What the HTTP port needs from the server. */
export interface Backend {
  /**
   * Accepts a client connection in this process.
   *
   * @param socket the connection of the HTTP client, whose address it gets
   */
  readonly connect: (client: ClientEnd, socket: Socket) => ServerEnd | undefined;
  /** Returns whether clients need no password. */
  readonly isOpen: () => boolean;
  /** Returns what to add to this node's wall clock to get the time of most nodes. */
  readonly clockCorrectionMs?: () => number;
  /** Reports a request that got status 503 from the HTTP port itself, not from a command. */
  readonly onBusy?: (
    socket: Socket,
    request: { readonly path: string; readonly error: string },
  ) => void;
  /** Returns why the node isn't ready, by check; '' if the check passed. */
  readonly checks: () => Readonly<Record<string, string>>;
  /** Likewise, returns why the node shouldn't stop. A node that isn't running has no reason. */
  readonly stopChecks?: Backend['checks'] | undefined;
  /** Returns the metrics in the text format of Prometheus. */
  readonly metrics: () => Promise<string>;
}

/** The types of a request's context (`c`) in all routes. */
export interface Env {
  Bindings: HttpBindings;
  Variables: {
    /** Runs a command with the credentials of the request; see `Connection.call`. */
    readonly call: Connection['call'];
    readonly getUser: Connection['getUser'];
    /** Logs in, and returns whether there is room for another request that waits for a lock. */
    readonly admitWaiter: () => Promise<boolean>;
  };
}

export type App = OpenAPIHono<Env>;
