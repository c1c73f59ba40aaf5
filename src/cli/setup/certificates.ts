import {
  createPrivateKey,
  generateKeyPairSync,
  randomBytes,
  type X509Certificate,
} from 'node:crypto';
import fs from 'node:fs';
import { isIP } from 'node:net';
import { basename, join } from 'node:path';
import { messageOf } from '../../base/errors.ts';
import { certificatesIn, parseTlsFiles, type TlsFiles } from '../../config/pem-files.ts';
import { type Draft, refusal } from './draft.ts';
import { parseHost } from './members.ts';
import { runTool } from './tool.ts';

/* The cluster's CA, and the one certificate that all nodes share. OpenSSL signs both. */

export const certificateFile = 'fencepost/node.crt';
const keyFile = 'fencepost/node.key';

export function createAuthority(draft: Draft): void {
  draft.create('ca.crt', () => {
    draft.create('ca.key', createKey);
    const extensions = [
      'basicConstraints=critical,CA:TRUE',
      'keyUsage=critical,keyCertSign,cRLSign',
    ];
    const signer = ['-signkey', keyForOpenssl(draft, 'ca.key')];
    return sign(draft, { name: 'Fencepost CA', key: 'ca.key', days: 3650, extensions, signer });
  });
  draft.create('fencepost/ca.crt', () => draft.read('ca.crt'));
}

interface Wanted {
  readonly hosts: readonly string[];
  /** A new certificate keeps all names of the old one, except these. */
  readonly formerHosts: readonly string[];
  readonly renews: boolean;
}

/** Signs a certificate unless the present one covers all hosts. Returns the date of its expiry. */
export function updateCertificate(draft: Draft, { hosts, formerHosts, renews }: Wanted): Date {
  const files = { cert: certificateFile, key: keyFile, ca: 'fencepost/ca.crt' };
  const read = () => certificatesIn(readPem(draft, files).cert)[0];
  const old = draft.has(certificateFile) ? read() : undefined;
  const covers = (host: string) =>
    isIP(host) ? old?.checkIP(host) : old?.checkHost(host, { subject: 'never' });
  if (renews || !hosts.every(covers)) {
    const kept = namesIn(old).filter((name) => !formerHosts.includes(name));
    issue(draft, [...new Set([...hosts, ...kept])]);
  }
  for (const ca of ['ca.crt', files.ca]) checkSigner(draft, ca);
  const expiry = new Date(read()?.validTo ?? 0);
  if (expiry.getTime() < Date.now()) throw refusal(`${certificateFile} has expired; use --renew`);
  return expiry;
}

function issue(draft: Draft, names: readonly string[]): void {
  if (!draft.has('ca.key')) {
    const other = `save a certificate for ${names.join(', ')} as ${certificateFile}`;
    throw refusal(`a new certificate needs ca.key: put it back into this folder, or ${other}`);
  }
  // While the CA is being replaced, the file has two certificates.
  const { ca, key = '' } = readPem(draft, { ca: 'ca.crt', key: 'ca.key' });
  const authority = certificatesIn(ca).find((each) => each.checkPrivateKey(createPrivateKey(key)));
  if (authority === undefined) throw refusal("ca.key isn't the key of a certificate in ca.crt");
  fs.writeFileSync(join(draft.scratch, 'signer.crt'), authority.toString());
  draft.create(keyFile, createKey);
  const extensions = [
    'basicConstraints=CA:FALSE',
    'authorityKeyIdentifier=keyid',
    'extendedKeyUsage=serverAuth,clientAuth',
    `subjectAltName=${names.map((name) => `${isIP(name) ? 'IP' : 'DNS'}:${name}`).join(',')}`,
  ];
  const signer = ['-CA', 'signer.crt', '-CAkey', keyForOpenssl(draft, 'ca.key')];
  const request = { name: 'fencepost', key: keyFile, days: 365, extensions, signer };
  draft.write(certificateFile, sign(draft, request));
}

/** Names a skipped step in the replacement of the CA, which a failed handshake wouldn't. */
function checkSigner(draft: Draft, caFile: string): void {
  const { cert, ca } = readPem(draft, { cert: certificateFile, ca: caFile });
  const keys = certificatesIn(ca).map(({ publicKey }) => publicKey);
  if (certificatesIn(cert).some((link) => keys.some((key) => link.verify(key)))) return;
  const advice = 'see docs/operate/tls.md#replace-the-authority';
  throw refusal(`${caFile} lacks the CA that signed ${certificateFile}; ${advice}`);
}

interface Request {
  readonly name: string;
  readonly key: string;
  readonly days: number;
  readonly extensions: readonly string[];
  /** Options of `openssl x509`. */
  readonly signer: readonly string[];
}

/** Uses its own configuration, because the system's may add other extensions. */
function sign(draft: Draft, { name, key, days, extensions, signer }: Request): string {
  const subject = ['[req]', 'prompt=no', 'distinguished_name=subject', '[subject]', `CN=${name}`];
  const lines = [...subject, '[added]', 'subjectKeyIdentifier=hash', ...extensions, ''];
  fs.writeFileSync(join(draft.scratch, 'openssl.cnf'), lines.join('\n'));
  const openssl = (words: string, more: readonly string[]) =>
    runTool('openssl', [...words.split(' '), ...more], draft.scratch);
  openssl('req -new -config openssl.cnf -out request.csr', ['-key', keyForOpenssl(draft, key)]);
  const fields = ['-days', String(days), '-set_serial', `0x${randomBytes(16).toString('hex')}`];
  const command = 'x509 -req -sha256 -in request.csr -extfile openssl.cnf -extensions added';
  return openssl(command, [...fields, ...signer]);
}

/** Returns the path of a temporary copy in plain PEM, however the operator has saved the key. */
function keyForOpenssl(draft: Draft, name: string): string {
  const path = join(draft.scratch, `plain-${basename(name)}`);
  fs.writeFileSync(path, readPem(draft, { key: name }).key ?? '', { mode: 0o600 });
  return path;
}

/** A handshake with an RSA key would cost the server several times as much. */
function createKey(): string | Buffer {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'prime256v1' });
  return privateKey.export({ type: 'pkcs8', format: 'pem' });
}

function namesIn(certificate: X509Certificate | undefined): readonly string[] {
  return (certificate?.subjectAltName ?? '').split(', ').flatMap((entry) => {
    const [, name] = /^(?:DNS|IP Address):([\w.:*-]+)$/.exec(entry) ?? [];
    if (name === undefined) return [];
    return isIP(name) ? parseHost(name) : name.toLowerCase();
  });
}

export function readPem(draft: Draft, { cert, key, ca }: TlsFiles<string>): TlsFiles<string> {
  const fileOf = (path?: string) => (path ? { path, content: draft.read(path) } : undefined);
  try {
    return parseTlsFiles({ cert: fileOf(cert), key: fileOf(key), ca: fileOf(ca) });
  } catch (failure) {
    throw refusal(messageOf(failure));
  }
}
