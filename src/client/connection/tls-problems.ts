import { connect as connectPlain, isIP, type LookupFunction } from 'node:net';
import { type ConnectionOptions, connect as connectTls, TLSSocket } from 'node:tls';

/*
 * Distinguishes a mistake in the TLS settings from an outage, because a program may choose to
 * continue without its lock only in an outage.
 */

export type Target =
  | { readonly host: string; readonly port: number; readonly lookup?: LookupFunction }
  | { readonly path: string };

/** Adds the host's name, by which a proxy may choose the server. Node.js doesn't send it itself. */
export function tlsOptionsOf(target: Target, tls: ConnectionOptions): ConnectionOptions {
  const host = tls.host ?? ('host' in target ? target.host : undefined);
  const name = host === undefined || isIP(host) !== 0 ? undefined : host.replace(/\.$/, '');
  return { ...target, ...tls, servername: tls.servername ?? name };
}

/**
 * Explains why a connection failed before the server's first reply. Returns undefined unless the
 * TLS settings are the cause.
 *
 * For several mistakes, a server just closes the connection, as does a proxy whose server is down.
 * Further connections then show whether the server answers to other settings. They carry only PING.
 *
 * @param target undefined if there was no TCP connection
 */
export async function findTlsProblem(
  failure: unknown,
  target: Target | undefined,
  tls: ConnectionOptions | undefined,
): Promise<string | undefined> {
  if (/^(connect|getaddrinfo)$/.test(fieldOf(failure, 'syscall'))) return undefined;
  // Node.js has tried several addresses of the host.
  if (failure instanceof AggregateError) return undefined;
  if (target === undefined) return tls && describeTlsError(failure);
  if (tls === undefined) {
    const { isSecure, asksForCertificate, problem } = await probe(target, anyServer);
    const speaksTls = isSecure || asksForCertificate || problem?.includes('alert');
    return speaksTls ? 'this port requires TLS, but TLS is off' : undefined;
  }
  const known = describeTlsError(failure);
  if (known !== undefined) return known;
  const again = await probe(target, tls);
  if (again.problem !== undefined || again.end !== 'closed') return again.problem;
  if (!again.isSecure && !again.asksForCertificate) {
    return (await probe(target)).end === 'reply' ? NOT_TLS : undefined;
  }
  if (!(await checksCertificates(target, tls))) return undefined;
  const hasCertificate = Boolean(tls.cert || tls.pfx);
  if (hasCertificate) return "TLS failed: the server doesn't accept the client's certificate";
  return 'TLS failed: the client needs a certificate';
}

/** Returns whether the server replies to PING with these settings, if only with an error. */
export async function answersPing(target: Target, tls?: ConnectionOptions): Promise<boolean> {
  return (await probe(target, tls)).end === 'reply';
}

/**
 * Returns whether a server that closes connections at the end of the handshake does so because of
 * the client's certificate.
 *
 * This must not depend on an alert. A Node.js server drops its alert if it reads the client's
 * answer before it has seen its previous write complete, which happens on a busy machine. A reset
 * can also overtake the alert.
 */
async function checksCertificates(target: Target, tls: ConnectionOptions): Promise<boolean> {
  const sameServer = { ...anyServer, servername: tls.servername };
  const anonymous = await probe(target, sameServer);
  if (anonymous.end === 'reply' || anonymous.problem !== undefined) return true;
  // In TLS 1.2, a server that requires a certificate doesn't complete the handshake without one.
  const older = await probe(target, { ...sameServer, maxVersion: 'TLSv1.2' });
  if (older.asksForCertificate) return older.end === 'closed' && !older.isSecure;
  // In TLS 1.3, the client's handshake completes either way, so the request is the only evidence.
  const isOnlyTls13 = /protocol version/.test(older.problem ?? '');
  return isOnlyTls13 && anonymous.asksForCertificate && anonymous.end === 'closed';
}

const NOT_TLS = "this port doesn't use TLS, but TLS is on";

const anyServer: ConnectionOptions = { rejectUnauthorized: false };

/** For each step of a probe. */
const probeMsMax = 2_000;

/** The codes of OpenSSL, of Node's checks, and of the verification of a certificate. */
const settingCodes = new RegExp(
  '^(ERR_(SSL|OSSL|TLS|INVALID_ARG)_|EPROTO$)|CERT|CRL|' +
    '^(UNABLE_TO_|INVALID_(CA|PURPOSE)|PATH_LENGTH_|HOSTNAME_|UNSPECIFIED$)',
);

/** These also occur if the network or the server fails. */
const outageCodes = /TIMEOUT|UNEXPECTED_EOF|BAD_RECORD_MAC|INTERNAL_ERROR/;

function describeTlsError(failure: unknown): string | undefined {
  const code = fieldOf(failure, 'code');
  if (!settingCodes.test(code) || outageCodes.test(code)) return undefined;
  if (/WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG/.test(code)) return NOT_TLS;
  // Node's message for an invalid argument quotes it, and it may be a passphrase.
  if (code.startsWith('ERR_INVALID_ARG')) return 'TLS failed: an option has the wrong type';
  // The message of OpenSSL also has a source file and error numbers.
  const reason = fieldOf(failure, 'reason') || fieldOf(failure, 'message');
  const hint = code.endsWith('CERTIFICATE_REQUIRED') ? 'the client needs a certificate: ' : '';
  const advice = "; give its authority as --cacert, or in a program as the option 'tls.ca'";
  return `TLS failed: ${hint}${reason.replace(/;[^;]*--use-system-ca.*/s, advice)}`;
}

interface Probe {
  readonly end: 'reply' | 'closed' | 'silent';
  /** Whether the client has completed a TLS handshake. */
  readonly isSecure: boolean;
  /** Whether the server has sent a CertificateRequest. */
  readonly asksForCertificate: boolean;
  readonly problem: string | undefined;
}

function probe(target: Target, tls?: ConnectionOptions): Promise<Probe> {
  return new Promise((resolve) => {
    let isSecure = false;
    let asksForCertificate = false;
    try {
      const socket = tls ? connectTls(tlsOptionsOf(target, tls)) : connectPlain(target);
      const finish = (end: Probe['end'], failure?: unknown) => {
        clearTimeout(timer);
        resolve({ end, isSecure, asksForCertificate, problem: describeTlsError(failure) });
        socket.destroy();
      };
      const timer = setTimeout(() => finish('silent'), probeMsMax);
      socket.on('connect', () => timer.refresh());
      socket.on('secureConnect', () => {
        timer.refresh();
        isSecure = true;
      });
      // Only a CertificateRequest gives a client shared signature algorithms. `keylog` is the only
      // event between that request and the end of the handshake.
      socket.on('keylog', () => {
        asksForCertificate ||= socket instanceof TLSSocket && socket.getSharedSigalgs().length > 0;
      });
      // A TLS server may answer plain text with an alert, which is binary.
      socket.on('data', (chunk) => finish(/^[-+H]/.test(String(chunk)) ? 'reply' : 'closed'));
      socket.on('error', (failure) => finish('closed', failure));
      socket.on('close', () => finish('closed'));
      socket.write('PING\r\n');
    } catch (failure) {
      resolve({ end: 'closed', isSecure, asksForCertificate, problem: describeTlsError(failure) });
    }
  });
}

function fieldOf(failure: unknown, name: string): string {
  const isObject = typeof failure === 'object' && failure !== null;
  return String((isObject && Reflect.get(failure, name)) || '');
}
