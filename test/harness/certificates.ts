import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** The paths of a certificate and its key. */
export interface CertificatePaths {
  readonly cert: string;
  readonly key: string;
}

const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'];

/** Creates certificates in a temporary folder, with OpenSSL. */
export class TestAuthority {
  readonly folder = mkdtempSync(join(tmpdir(), 'fencepost-tls-'));
  readonly cert = join(this.folder, 'ca.crt');
  readonly #key = join(this.folder, 'ca.key');

  constructor() {
    // Python's strict checks refuse a CA without a key usage.
    const subject = ['-subj', '/CN=Test', '-addext', 'keyUsage=critical,keyCertSign,cRLSign'];
    openssl('req', '-x509', ...newKey, ...subject, '-keyout', this.#key, '-out', this.cert);
  }

  /** Issues a certificate for a server on loopback, and for a client with this name. */
  issue(name: string, days = 30, hosts = 'DNS:localhost,IP:127.0.0.1'): CertificatePaths {
    return this.#sign(name, days, `subjectAltName=${hosts}`);
  }

  /** Issues a certificate that only one side of a connection may use. */
  issueFor(usage: 'serverAuth' | 'clientAuth'): CertificatePaths {
    return this.#sign(usage, 30, `extendedKeyUsage=${usage}`);
  }

  #sign(name: string, days: number, extension: string): CertificatePaths {
    const [cert, key, request] = ['crt', 'key', 'csr'].map((end) =>
      join(this.folder, `${name}.${end}`),
    ) as [string, string, string];
    const subject = ['-subj', `/CN=${name}`, '-addext', extension];
    openssl('req', ...newKey, ...subject, '-keyout', key, '-out', request);
    const issuer = ['-CA', this.cert, '-CAkey', this.#key, '-CAcreateserial'];
    const content = ['-copy_extensions', 'copy', '-days', String(days)];
    openssl('x509', '-req', ...issuer, ...content, '-in', request, '-out', cert);
    return { cert, key };
  }

  remove(): void {
    rmSync(this.folder, { recursive: true });
  }
}

function openssl(...args: readonly string[]): void {
  execFileSync('openssl', args, { stdio: ['ignore', 'ignore', 'pipe'] });
}
