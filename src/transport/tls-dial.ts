import type { Duplex } from 'node:stream';
import { connect, type TLSSocket } from 'node:tls';
import type { Certificates } from './tls-acceptor.ts';

/** Begins the TLS handshake on a connection that this node has opened to a peer. */
export function dialTls(socket: Duplex, { context }: Pick<Certificates, 'context'>): TLSSocket {
  // The cluster secret identifies the peer; see `handshake.ts`.
  return connect({ socket, secureContext: context, checkServerIdentity: () => undefined });
}

/** Returns a function that explains why TLS has ended a dialled connection before any answer. */
export function watchTlsFailure(socket: TLSSocket): () => string | undefined {
  let reason: string | undefined;
  // In TLS 1.3, the dialler finishes first. Node.js then rejects its certificate without an alert.
  socket.once('secureConnect', () => {
    reason = "the peer closed the connection and probably rejects the caller's certificate";
  });
  socket.once('data', () => {
    reason = undefined;
  });
  socket.once('error', (failure: Error) => {
    if ('reason' in failure) reason = String(failure.reason);
    else if (socket.authorizationError) {
      reason = `the peer's certificate is not valid: ${failure.message}`;
    }
  });
  return () => reason;
}
