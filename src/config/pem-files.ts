import { createHash, createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { decodeSavedText, placeOf } from '../base/saved-text.ts';

/* Certificates and keys in PEM or DER. Node.js accepts empty ones, and fails at each handshake. */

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

function certificateBlocks(file: FileContent): readonly string[] {
  const { path, content } = file;
  if (isDer(content)) {
    const certificate = attempt(() => new X509Certificate(content));
    if (certificate !== undefined) return [certificate.toString()];
    throw new Error(`${path} is no certificate in PEM or DER; ${convertAdvice}`);
  }
  const blocks = blocksIn(file, /^(TRUSTED |X509 )?CERTIFICATE$/).map(({ text, place }) => {
    if (attempt(() => new X509Certificate(text)) !== undefined) return text;
    throw new Error(`${place}: the certificate is incomplete or damaged`);
  });
  if (blocks.length === 0) throw new Error(`${path} contains no certificate`);
  return blocks;
}

function parseKey(file: FileContent): KeyObject {
  const { path, content } = file;
  const decrypt = "decrypt it with 'openssl pkey'";
  if (isDer(content)) {
    for (const type of ['pkcs8', 'sec1', 'pkcs1'] as const) {
      const key = attempt(() => createPrivateKey({ key: content, format: 'der', type }));
      if (key !== undefined) return key;
    }
    throw new Error(`${path} is no private key, or is encrypted: ${decrypt}; ${convertAdvice}`);
  }
  const [block] = blocksIn(file, /PRIVATE KEY$/);
  if (block === undefined) throw new Error(`${path} contains no private key`);
  const { text, place } = block;
  if (/BEGIN ENCRYPTED|Proc-Type: 4,ENCRYPTED/.test(text)) {
    throw new Error(`${place}: the key is encrypted; ${decrypt}`);
  }
  const key = attempt(() => createPrivateKey(text));
  if (key === undefined) throw new Error(`${place}: the key is incomplete or damaged`);
  return key;
}

const convertAdvice = "convert a .p12 or .pfx file with 'openssl pkcs12 -nodes'";

/** Returns the PEM blocks with a matching label. An incomplete one ends before the next. */
function blocksIn(
  { path, content }: FileContent,
  label: RegExp,
): readonly { readonly text: string; readonly place: string }[] {
  const text = decodeSavedText(content, path)
    .lines.map((line) => line.trim())
    .join('\n');
  const blocks = text.matchAll(
    /(?<=^|-----\ufeff?)-----BEGIN ([^\n-]*)(?:.*?-----END [^\n-]*-----|.*)/gms,
  );
  return [...blocks].flatMap(({ 0: block, 1: name = '', index }) => {
    const place = placeOf(path, text.slice(0, index).split('\n').length - 1);
    if (block.includes('-----BEGIN', 1) || !block.endsWith(`-----END ${name}-----`)) {
      throw new Error(`${place}: this PEM block is incomplete`);
    }
    return label.test(name) ? [{ text: `${block}\n`, place }] : [];
  });
}

/** DER starts with a sequence and its length, followed by another sequence or an integer. */
function isDer(content: Buffer): boolean {
  return content[0] === 0x30 && ((content[1] ?? 0) > 0x80 || content[2] === 0x02);
}

function attempt<Result>(parse: () => Result): Result | undefined {
  try {
    return parse();
  } catch {
    return undefined;
  }
}

/** Returns a hash of the certificates in a result of `parseTlsFiles`. It doesn't cover the key. */
export function fingerprintOf({ cert, ca }: TlsFiles<unknown>): string {
  return createHash('sha256').update(`${cert}\n${ca}`).digest('hex');
}
