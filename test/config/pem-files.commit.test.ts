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
  ['Latin-1', (text) => Buffer.from(`friendlyName: Jörg\n${text}`, 'latin1')],
  ['double spacing', (text) => text.replaceAll('\n', '\r\r\n')],
  ['indented text with a title', (text) => `Bag Attributes\n${text.replace(/^/gm, '  ')}`],
])('files in %s are read', (_, save) => {
  expect(parse({ cert: save(cert), key: save(key), ca: save(good.ca) })).toEqual(parse({}));
});

test('one file with both the key and the certificate is read', () => {
  expect(parse({ cert: key + cert, key: cert.trim() + key })).toEqual(parse({}));
});

const secured = { type: 'pkcs8', cipher: 'aes-128-cbc', passphrase: 'word' } as const;
const otherKey = generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' });

test.each([
  ['my.cert is empty', { cert: '' }],
  ['my.key is empty', { key: '' }],
  ['my.ca contains no certificate', { ca: key }],
  ['my.ca: certificate 1 is incomplete', { ca: `${cert.slice(0, 99)}\n${good.ca}` }],
  ['my.cert: certificate 2 is incomplete', { cert: cert + good.ca.slice(0, 99) }],
  ['my.cert: certificate 1 is incomplete', { cert: cert.replace(/\n.*\n/, '\n') }],
  ['the key in my.key does not match the first certificate in my.cert', { key: otherKey }],
  ['does not match the first certificate', { cert: good.ca + cert }],
  ['my.key: the key is encrypted', { key: privateKey.export({ ...secured, format: 'pem' }) }],
  [
    "my.key contains no private key in PEM; convert DER with 'openssl pkey",
    { key: privateKey.export({ type: 'pkcs8', format: 'der' }) },
  ],
  ["in PEM; convert DER with 'openssl x509", { cert: new X509Certificate(cert).raw }],
  ['my.key: the key is incomplete', { key: key.slice(0, 99) }],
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
  const problem = `${own.cert} is empty`;
  expect(files.reloadFor([['tls-cert-file', own.cert]])).toBeUndefined();
  writeFileSync(own.cert, '');
  expect(files.reloadFor([['tls-cert-file', own.cert]])?.text).toContain(problem);
  expect(() => new CertificateFiles([own.cert, own.key], log)).toThrow(problem);
  await expect.poll(() => lines.join(), { timeout: 30_000 }).toContain(`old ones: ${problem}`);
  expect(files.context).toBe(context);
});
