import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { pino } from 'pino';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { CertificateFiles } from '../../src/server/tls.ts';
import { type CertificatePaths, TestAuthority } from '../harness/certificates.ts';
import { TransportNode } from './transport-node.ts';

const [authority, stranger] = [new TestAuthority(), new TestAuthority()];
const good = authority.issue('good');
const serverOnly = authority.issueFor('serverAuth');
const clientOnly = authority.issueFor('clientAuth');

afterAll(() => {
  authority.remove();
  stranger.remove();
});

async function open(id: number, first: CertificatePaths) {
  const pathOf = (at: number) => join(authority.folder, `${id}.${at}`);
  const copy = ({ cert, key }: CertificatePaths, ca = authority.cert): void => {
    for (const [at, file] of [cert, key, ca].entries()) copyFileSync(file, pathOf(at));
  };
  copy(first);
  const certificates = new CertificateFiles([0, 1, 2].map(pathOf), pino({ level: 'silent' }));
  const node = await TransportNode.open(id, {
    tls: { certificates, allowsPlain: false },
    timings: { pingMs: 20, redialMs: 200, silenceMs: 60_000 },
  });
  onTestFinished(() => {
    certificates.stop();
    return node.close();
  });
  return Object.assign(node, {
    install: (paths: CertificatePaths, ca?: string): void => {
      copy(paths, ca);
      certificates.reloadFor([['tls-cert-file', '']]);
    },
    failure: () => node.transport.tlsReport?.failures.get(3 - id),
    lastError: () => node.transport.findLastError(3 - id),
  });
}

async function openPair(first = good) {
  const [one, two] = [await open(1, first), await open(2, good)];
  one.dial(two);
  two.dial(one);
  if (first === good)
    await Promise.all([one.untilText('link', '2 up'), two.untilText('link', '1 up')]);
  return { one, two };
}

const poll = (read: () => unknown) => expect.poll(read, { timeout: 20_000, interval: 10 });

test('a bad renewal is reported until it is repaired, and the links stay open', async () => {
  const { one, two } = await openPair();
  one.install(serverOnly);
  await poll(one.failure).toContain('not valid for a TLS client: INVALID_PURPOSE');
  one.install(good);
  await poll(one.failure).toBeUndefined();
  expect([one.texts('link'), two.texts('incoming')]).toEqual([['2 up'], ['1 up']]);
  expect(two.texts('log').join()).not.toContain('no valid handshake');
});

test("a peer's bad certificate is reported until the peer repairs it", async () => {
  const { one, two } = await openPair();
  two.install(clientOnly);
  one.transport.requestTlsTrial(2);
  await poll(one.failure).toMatch(/^the peer's certificate is not valid: .* purpose/);
  two.install(good);
  await poll(one.failure).toBeUndefined();
});

test('a peer that lacks the authority is reported, but not once it is down', async () => {
  const { one, two } = await openPair();
  two.install(good, stranger.cert);
  one.transport.requestTlsTrial(2);
  await poll(one.failure).toContain("rejects the caller's certificate");
  await two.close();
  await poll(one.lastError).toContain('ECONNREFUSED');
  expect(one.failure()).toBeUndefined();
});

test('both ends of a failed handshake keep its error until they connect', async () => {
  const { one, two } = await openPair(serverOnly);
  await poll(one.lastError).toMatch(/^TLS handshake failed: .* certificate/);
  await poll(two.lastError).toMatch(/^TLS handshake from 127.0.0.1 failed: .*INVALID_PURPOSE/);
  one.install(good);
  await poll(() => one.lastError() ?? two.lastError()).toBeUndefined();
});
