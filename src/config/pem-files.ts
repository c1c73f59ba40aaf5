import { createHash, createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { decodeLines } from '../base/saved-text.ts';

/* Certificates and keys in PEM. Node.js accepts empty ones, and fails at each handshake. */

export interface FileContent {
  readonly path: string;
  readonly content: Buffer;
}

export type TlsFiles<Value> = Readonly<Partial<Record<'cert' | 'key' | 'ca', Value | undefined>>>;

/**
 * Checks the files, and returns their contents as PEM.
 *
 * @throws Error that names the file if one can't be used
 */
export function parseTlsFiles({ cert, key, ca }: TlsFiles<FileContent>): TlsFiles<string> {
  const chain = cert && certificateBlocks(cert);
  const privateKey = key && parseKey(key);
  const [own] = chain ?? [];
  // OpenSSL doesn't notice a mismatch if the key has another type.
  if (own && privateKey && !new X509Certificate(own).checkPrivateKey(privateKey)) {
    const problem = `the key in ${key?.path} does not match the first certificate in ${cert?.path}`;
    throw new Error(problem);
  }
  return {
    cert: chain?.join(''),
    key: privateKey?.export({ type: 'pkcs8', format: 'pem' }).toString(),
    ca: ca && certificateBlocks(ca).join(''),
  };
}

/** Returns the certificates in a text from `parseTlsFiles`. */
export function certificatesIn(pem = ''): readonly X509Certificate[] {
  return pem.split(/(?=-----BEGIN )/).flatMap((block) => (block ? new X509Certificate(block) : []));
}

/** `X509Certificate` reads only the first certificate, and TLS skips those after a damaged one. */
function certificateBlocks(file: FileContent): readonly string[] {
  const blocks = pemOf(file).match(/^-----BEGIN [\w ]*CERTIFICATE-----[^-]*(-----END .*\n)?/gm);
  if (blocks === null) {
    const advice = `convert DER with 'openssl x509 -inform der', ${otherFormats}`;
    throw new Error(`${file.path} contains no certificate in PEM; ${advice}`);
  }
  for (const [at, block] of blocks.entries()) {
    try {
      new X509Certificate(block);
    } catch (cause) {
      throw new Error(`${file.path}: certificate ${at + 1} is incomplete or damaged`, { cause });
    }
  }
  return blocks;
}

function parseKey(file: FileContent): KeyObject {
  const pem = pemOf(file);
  try {
    return createPrivateKey(pem);
  } catch (cause) {
    // OpenSSL reports "unsupported" for nearly every cause.
    throw new Error(`${file.path}${keyProblemOf(pem)}`, { cause });
  }
}

function keyProblemOf(pem: string): string {
  if (pem.includes('ENCRYPTED')) return ": the key is encrypted; decrypt it with 'openssl pkey'";
  if (pem.includes('PRIVATE KEY-----')) return ': the key is incomplete or damaged';
  const advice = `convert DER with 'openssl pkey -inform der', ${otherFormats}`;
  return ` contains no private key in PEM; ${advice}`;
}

const otherFormats =
  "a .p12 or .pfx file with 'openssl pkcs12 -nodes', and text in another encoding to UTF-8";

/** Removes what pasting and joining add, because OpenSSL would skip or refuse such a block. */
function pemOf({ path, content }: FileContent): string {
  if (content.length === 0) throw new Error(`${path} is empty`);
  return decodeLines(content)
    .flatMap((line) => line.split(/(?=-----BEGIN )/))
    .flatMap((line) => (line.trim() === '' ? [] : `${line.trim()}\n`))
    .join('');
}

/** Returns a hash of the certificates in a result of `parseTlsFiles`. It doesn't cover the key. */
export function fingerprintOf({ cert, ca }: TlsFiles<unknown>): string {
  return createHash('sha256').update(`${cert}\n${ca}`).digest('hex');
}
