import { createPrivateKey, generateKeyPairSync, X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { pino } from 'pino';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { parseTlsFiles } from '../../src/config/pem-files.ts';
import { CertificateFiles } from '../../src/server/tls.ts';
import { TestAuthority } from '../harness/certificates.ts';

const authority = new TestAuthority();
afterAll(() => authority.remove());

const paths = authority.issue('server');
const [cert, key] = [readFileSync(paths.cert, 'utf8'), readFileSync(paths.key, 'utf8')];
const good = { cert, key, ca: readFileSync(authority.cert, 'utf8') };
const privateKey = createPrivateKey(key);

function parse(changes: Partial<Record<keyof typeof good, string | Buffer>>) {
  const file = (name: keyof typeof good) => ({
    path: `my.${name}`,
    content: Buffer.from(changes[name] ?? good[name]),
  });
  return parseTlsFiles({ cert: file('cert'), key: file('key'), ca: file('ca') });
}

test.each<[string, (text: string) => string | Buffer]>([
  ['UTF-16', (text) => Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le')],
  ['CR', (text) => text.replaceAll('\n', '\r')],
  ['indented text with a title', (text) => `Bag Attributes\n${text.replace(/^/gm, '  ')}`],
])('files in %s are read', (_, save) => {
  expect(parse({ cert: save(cert), key: save(key), ca: save(good.ca) })).toEqual(parse({}));
});

test('DER, and one file with both the key and the certificate, are read', () => {
  const der = privateKey.export({ type: 'pkcs8', format: 'der' });
  expect(parse({ cert: new X509Certificate(cert).raw, key: der })).toEqual(parse({}));
  expect(parse({ cert: key + cert, key: cert.trim() + key })).toEqual(parse({}));
});

const secured = { type: 'pkcs8', cipher: 'aes-128-cbc', passphrase: 'word' } as const;
const otherKey = generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' });

test.each([
  ['my.cert contains no certificate', { cert: '' }],
  ['my.key contains no private key', { key: '' }],
  ['my.ca contains no certificate', { ca: key }],
  ['my.ca, line 1: this PEM block is incomplete', { ca: `${cert.slice(0, 99)}\n${good.ca}` }],
  ['this PEM block is incomplete', { cert: cert + good.ca.slice(0, 99) }],
  ['my.cert, line 1: the certificate is incomplete', { cert: cert.replace(/\n.*\n/, '\n') }],
  ['the key in my.key does not match the first certificate in my.cert', { key: otherKey }],
  ['does not match the first certificate', { cert: good.ca + cert }],
  [
    'my.key, line 1: the key is encrypted',
    { key: privateKey.export({ ...secured, format: 'pem' }) },
  ],
  [
    'my.key is no private key, or is encr',
    { key: privateKey.export({ ...secured, format: 'der' }) },
  ],
])('refuses: %s', (message, changes) => {
  expect(() => parse(changes)).toThrow(message);
});

test('an emptied certificate is refused at the start, on reload and by CONFIG SET', {
  tags: 'nightly',
}, async () => {
  const own = authority.issue('emptied');
  const lines: string[] = [];
  const log = pino({}, { write: (line: string) => void lines.push(line) });
  const files = new CertificateFiles([own.cert, own.key], log);
  onTestFinished(() => files.stop());
  const { context } = files;
  const problem = `${own.cert} contains no certificate`;
  expect(files.reloadFor([['tls-cert-file', own.cert]])).toBeUndefined();
  writeFileSync(own.cert, '');
  expect(files.reloadFor([['tls-cert-file', own.cert]])?.text).toContain(problem);
  expect(() => new CertificateFiles([own.cert, own.key], log)).toThrow(problem);
  await expect.poll(() => lines.join(), { timeout: 30_000 }).toContain(`old ones: ${problem}`);
  expect(files.context).toBe(context);
});
