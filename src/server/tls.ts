import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import {
  createSecureContext,
  type SecureContext,
  type SecureContextOptions,
  type Server,
  type TLSSocket,
} from 'node:tls';
import type { Logger } from 'pino';
import { type ByteString, byteStringOfText } from '../base/byte-string.ts';
import { FencepostError, messageOf } from '../base/errors.ts';
import { type Config, noClientCertificates, setFailure } from '../config/config.ts';
import {
  certificatesIn,
  type FileContent,
  fingerprintOf,
  parseTlsFiles,
} from '../config/pem-files.ts';
import { forFlag } from '../config/secret-files.ts';
import type { ErrorReply } from '../resp/reply.ts';
import type { Certificates, TlsAcceptorOptions } from '../transport/tls-acceptor.ts';
import { type CertificateFailure, tryWithItself } from '../transport/tls-trial.ts';
import type { PeerTls } from '../transport/types.ts';

export const certificateAdvice = 'see docs/operate/tls.md#if-a-certificate-is-refused';

/** How often to check whether the certificate files have changed. */
const checkMs = 2_000;

/** When to start warning: in the last fifth of the certificate's lifetime, but no earlier. */
const warningMsMax = 14 * 86_400_000;
const warningIntervalMs = 86_400_000;

interface Loaded {
  readonly files: readonly FileContent[];
  readonly options: SecureContextOptions;
  readonly context: SecureContext;
  readonly expiresAtMs: number;
  readonly warnAtMs: number;
}

/**
 * The server's certificate, its key and the certificate authorities. Changed files are loaded
 * within seconds, so a certificate can be renewed without a restart. Connections that already exist
 * aren't affected.
 */
export class CertificateFiles implements Certificates {
  readonly #paths: readonly string[];
  readonly #log: Logger;
  /** All servers that use the certificates. */
  readonly #servers: Server[] = [];
  #loaded: Loaded;
  #reloadCount = 0;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;
  /** Why changed files couldn't be loaded, and how often in a row. */
  #problem = { text: '', count: 0 };
  #warnedAtMs = Number.NEGATIVE_INFINITY;

  /**
   * @param paths the PEM files with the certificate, its key and, optionally, the authorities
   * @throws FencepostError `BAD_OPTION` if the files can't be used
   */
  constructor(paths: readonly string[], log: Logger) {
    this.#paths = paths;
    this.#log = log;
    try {
      this.#loaded = load(this.#readNow());
    } catch (failure) {
      throw new FencepostError('BAD_OPTION', `TLS certificates: ${messageOf(failure)}`, failure);
    }
    this.#scheduleCheck();
  }

  get context(): SecureContext {
    return this.#loaded.context;
  }

  get options(): SecureContextOptions {
    return this.#loaded.options;
  }

  get reloadCount(): number {
    return this.#reloadCount;
  }

  /** When the certificate or one of its issuers expires, in ms since 1970. */
  get expiresAtMs(): number {
    return this.#loaded.expiresAtMs;
  }

  /** Lets `cluster apply` check that the node has loaded the folder's files. */
  get fingerprint(): string {
    return fingerprintOf(this.#loaded.options);
  }

  /** When it is time to replace the certificate. */
  get warnAtMs(): number {
    return this.#loaded.warnAtMs;
  }

  keepCurrent(server: Server): void {
    server.setSecureContext(this.#loaded.options);
    this.#servers.push(server);
  }

  /**
   * Loads the files now if CONFIG SET names one of them again. That is how scripts renew the
   * certificate of Redis, and they rely on the reply.
   */
  reloadFor(pairs: readonly (readonly [ByteString, ByteString])[]): ErrorReply | undefined {
    const [name] = pairs.find(([each]) => /^tls-(cert|key|ca-cert)-file$/i.test(each)) ?? [];
    if (name === undefined) return undefined;
    try {
      this.#use(this.#readNow());
      return undefined;
    } catch (failure) {
      return setFailure(name, byteStringOfText(messageOf(failure)));
    }
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #scheduleCheck(): void {
    this.#warnBeforeExpiry();
    this.#timer = setTimeout(async () => {
      await this.#reload();
      if (!this.#isStopped) this.#scheduleCheck();
    }, checkMs);
    this.#timer.unref();
  }

  #readNow(): readonly FileContent[] {
    return this.#paths.map((path) => ({ path, content: readFileSync(path) }));
  }

  async #reload(): Promise<void> {
    try {
      const files: FileContent[] = [];
      // One after the other: if their disk hangs, the other threads can still sync the log.
      for (const path of this.#paths) files.push({ path, content: await readFile(path) });
      this.#use(files);
    } catch (failure) {
      this.#report(messageOf(failure));
    }
  }

  /** @throws Error if the files can't be used; the old ones then stay in use */
  #use(files: readonly FileContent[]): void {
    const old = this.#loaded;
    const isSame = files.every(({ content }, at) => old.files[at]?.content.equals(content));
    if (!isSame) this.#loaded = load(files);
    this.#problem.count = 0;
    if (isSame) return;
    this.#reloadCount += 1;
    for (const server of this.#servers) server.setSecureContext(this.#loaded.options);
    this.#warnedAtMs = Number.NEGATIVE_INFINITY;
    this.#log.info({ expires: new Date(this.expiresAtMs) }, 'loaded the changed TLS certificates');
  }

  /** Logs a problem at the second check, because the files may be replaced one after the other. */
  #report(text: string): void {
    const count = text === this.#problem.text ? this.#problem.count + 1 : 1;
    this.#problem = { text, count };
    if (count !== 2) return;
    this.#log.error(`can't load the changed TLS certificates, keeping the old ones: ${text}`);
  }

  #warnBeforeExpiry(): void {
    const nowMs = Date.now();
    const { expiresAtMs, warnAtMs } = this.#loaded;
    if (nowMs < warnAtMs || nowMs - this.#warnedAtMs < warningIntervalMs) return;
    this.#warnedAtMs = nowMs;
    const state = nowMs < expiresAtMs ? 'expires soon' : 'has expired';
    this.#log.warn({ expires: new Date(expiresAtMs) }, `the TLS certificate ${state}: replace it`);
  }
}

/** @throws Error if the certificates are invalid or don't match the key */
function load(files: readonly FileContent[]): Loaded {
  const { cert, key, ca } = parseTlsFiles({ cert: files[0], key: files[1], ca: files[2] });
  const chain = certificatesIn(cert);
  const authorities = certificatesIn(ca);
  const issuers = authorities.filter((each) => chain.some((one) => one.checkIssued(each)));
  const expiresAtMs = Math.min(...[...chain, ...issuers].map(({ validTo }) => Date.parse(validTo)));
  const lifetimeMs = expiresAtMs - Date.parse(chain[0]?.validFrom ?? '');
  const options: SecureContextOptions = { cert, key, ...(ca !== undefined && { ca }) };
  return {
    files,
    options,
    context: forFlag(files.map(({ path }) => path).join(', '), () => createSecureContext(options)),
    expiresAtMs,
    warnAtMs: expiresAtMs - Math.min(lifetimeMs / 5, warningMsMax),
  };
}

/**
 * Loads the certificates that the settings name. Returns undefined if there are none.
 *
 * @throws FencepostError `BAD_OPTION` if a file is missing or can't be used, or settings conflict
 */
export function openCertificates(config: Config, log: Logger): CertificateFiles | undefined {
  const paths = findCertificatePaths(config);
  return paths && new CertificateFiles(paths, log);
}

/**
 * Returns the paths of the certificate, its key and, optionally, the authorities.
 *
 * @throws FencepostError `BAD_OPTION` if a setting is missing, or settings conflict
 */
export function findCertificatePaths(config: Config): readonly string[] | undefined {
  const cert = config.text('tls-cert-file');
  const key = config.text('tls-key-file');
  const ca = config.text('tls-ca-cert-file');
  const encryptsPeers = config.text('tls-cluster') !== 'no';
  const require = (file: string, flag: string, reason: string): void => {
    if (file === '') throw new FencepostError('BAD_OPTION', `--${flag} is missing: ${reason}`);
  };
  if (cert === '' && key === '' && !encryptsPeers && config.number('tls-port') === 0) {
    return undefined;
  }
  require(cert, 'tls-cert-file', 'TLS needs a certificate');
  require(key, 'tls-key-file', 'the certificate needs its key');
  if (config.text('tls-auth-clients-user') === 'CN' && clientCertificatesOf(config) === 'none') {
    throw new FencepostError('BAD_OPTION', `--tls-auth-clients-user: ${noClientCertificates}`);
  }
  // Without authorities, Node.js would accept the certificates of all public ones.
  if (encryptsPeers) require(ca, 'tls-ca-cert-file', '--tls-cluster verifies other nodes with it');
  if (clientCertificatesOf(config) !== 'none') {
    require(ca, 'tls-ca-cert-file', 'set it, or --tls-auth-clients no to accept all clients');
  }
  return ca === '' ? [cert, key] : [cert, key, ca];
}

/**
 * Keeps a node without data from waiting for peers that it can never reach.
 *
 * @throws FencepostError `BAD_OPTION` if two nodes with these files couldn't connect
 */
export async function checkPeerCertificates(
  config: Config,
  certificates: Certificates | undefined,
): Promise<void> {
  const hasPeers = config.text('peers').includes(',');
  if (certificates === undefined || config.text('tls-cluster') !== 'yes' || !hasPeers) return;
  const failure = await tryWithItself(certificates, 'required');
  // This machine's clock may be a little behind that of the signer.
  if (failure === undefined || failure.code === 'CERT_NOT_YET_VALID') return;
  const result = `nodes can't connect with ${findCertificatePaths(config)?.join(', ')}`;
  throw new FencepostError('BAD_OPTION', `${result}: the ${failure.text}; ${certificateAdvice}`);
}

/** Loads the files as a node would, and returns why a handshake with them fails. */
export async function tryCertificateFiles(
  files: readonly FileContent[],
  clientCertificates: TlsAcceptorOptions['clientCertificates'],
): Promise<CertificateFailure | undefined> {
  try {
    return await tryWithItself(load(files), clientCertificates);
  } catch (failure) {
    return { text: `certificate can't be loaded: ${messageOf(failure)}` };
  }
}

/** Returns whether and how clients that use TLS have to send a certificate. */
export function clientCertificatesOf(config: Config): TlsAcceptorOptions['clientCertificates'] {
  const mode = config.text('tls-auth-clients');
  if (mode === 'yes') return 'required';
  return mode === 'no' ? 'none' : 'optional';
}

/** `authorized` isn't enough: it is also true for a resumed session without a certificate. */
export function hasValidCertificate(socket: TLSSocket): boolean {
  return socket.authorized && socket.getPeerX509Certificate() !== undefined;
}

/** Returns the common name of the client's certificate, if it has a valid one. */
export function findCommonName(socket: TLSSocket): string | undefined {
  if (!hasValidCertificate(socket)) return undefined;
  const name: unknown = socket.getPeerCertificate().subject?.CN;
  return typeof name === 'string' ? name : undefined;
}

/** Returns the settings for connections between nodes; undefined if they don't use TLS. */
export function peerTls(
  config: Config,
  certificates: Certificates | undefined,
): PeerTls | undefined {
  const mode = config.text('tls-cluster');
  if (mode === 'no' || certificates === undefined) return undefined;
  return { certificates, allowsPlain: mode === 'optional' };
}
