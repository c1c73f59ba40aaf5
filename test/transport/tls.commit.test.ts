import { readFileSync } from 'node:fs';
import { connect, createServer as createTlsServer } from 'node:tls';
import { pino } from 'pino';
import { afterAll, afterEach, describe, expect, test } from 'vitest';
import { CertificateFiles } from '../../src/server/tls.ts';
import type { PeerTls, TransportOptions } from '../../src/transport/types.ts';
import { TestAuthority } from '../harness/certificates.ts';
import { secret, TransportNode } from './transport-node.ts';

const authority = new TestAuthority();
const paths = authority.issue('node');
const certificates = new CertificateFiles(
  [paths.cert, paths.key, authority.cert],
  pino({ level: 'silent' }),
);
const opened: TransportNode[] = [];

afterEach(async () => {
  await Promise.all(opened.splice(0).map((node) => node.close()));
});

afterAll(() => {
  certificates.stop();
  authority.remove();
});

const modes: Readonly<Record<'no' | 'optional' | 'yes', PeerTls | undefined>> = {
  no: undefined,
  optional: { certificates, allowsPlain: true },
  yes: { certificates, allowsPlain: false },
};

async function openNode(id: number, changes: Partial<TransportOptions>): Promise<TransportNode> {
  const node = await TransportNode.open(id, changes);
  opened.push(node);
  return node;
}

describe('TLS between nodes', () => {
  test.each([
    ['yes', 'yes'],
    ['yes', 'optional'],
    ['optional', 'yes'],
    ['optional', 'optional'],
    ['optional', 'no'],
    ['no', 'optional'],
  ] as const)('a node with tls-cluster %s can dial one with %s', async (one, other) => {
    const dialler = await openNode(1, { tls: modes[one] });
    const acceptor = await openNode(2, { tls: modes[other] });
    dialler.dial(acceptor);
    await dialler.untilText('link', '2 up');
  });

  test.each([
    ['no', 'yes', 'the client does not use TLS'],
    ['yes', 'no', 'not a frame'],
  ] as const)('a node with tls-cluster %s is refused by one with %s', async (one, other, why) => {
    const dialler = await openNode(1, { tls: modes[one] });
    const acceptor = await openNode(2, { tls: modes[other] });
    dialler.dial(acceptor);
    const isReported = () => acceptor.texts('log').some((text) => text.includes(why));
    await acceptor.until(isReported);
    expect(dialler.texts('link')).toEqual([]);
  });

  test('a proxy with a valid certificate cannot read the messages of two nodes', async () => {
    const acceptor = await openNode(2, { tls: modes.yes });
    const identity = { cert: readFileSync(paths.cert), key: readFileSync(paths.key) };
    const ca = readFileSync(authority.cert);
    let relayedBytes = 0;
    const proxy = createTlsServer({ ...identity, ca }, (near) => {
      const far = connect({ ...acceptor.transport.address, ...identity, ca });
      near.on('data', (chunk) => {
        relayedBytes += chunk.length;
      });
      near.pipe(far).pipe(near);
      for (const end of [near, far]) end.on('error', () => {});
    });
    await new Promise<void>((resolve) => proxy.listen(0, '127.0.0.1', resolve));
    const address = proxy.address();
    const port = typeof address === 'object' ? address?.port : 0;
    const dialler = await openNode(1, { tls: modes.yes });
    dialler.transport.setPeers([{ nodeId: 2, address: `127.0.0.1:${port}` }]);
    await dialler.until(() => dialler.refusals().length > 0);
    expect(dialler.refusals()[0]?.code).toBe('secret');
    expect(relayedBytes).toBeGreaterThan(0);
    proxy.close();
  });
});

describe('two secrets', () => {
  const next = Buffer.from('the secret that will replace the first one');
  const both = Buffer.concat([secret, Buffer.from('\n'), next]);

  test.each([
    ['both', 'the old one', both, secret],
    ['both', 'the new one', both, next],
    ['the old one', 'both', secret, both],
    ['the new one', 'both', next, both],
  ])('a node with %s can dial one with %s', async (_one, _other, mine, theirs) => {
    const dialler = await openNode(1, { secret: mine });
    const acceptor = await openNode(2, { secret: theirs });
    dialler.dial(acceptor);
    await dialler.untilText('link', '2 up');
    expect(dialler.refusals()).toEqual([]);
  });

  test('a node with neither of them is refused', async () => {
    const dialler = await openNode(1, { secret: both });
    const acceptor = await openNode(2, { secret: Buffer.from('a secret of another cluster') });
    dialler.dial(acceptor);
    await dialler.until(() => dialler.refusals().length > 0);
    expect(dialler.refusals()[0]?.code).toBe('secret');
  });
});
