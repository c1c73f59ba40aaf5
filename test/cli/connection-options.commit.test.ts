import { afterAll, afterEach, expect, test, vi } from 'vitest';
import { clientOptions, serverOptions, type Texts } from '../../src/cli/connection-options.ts';
import { TestAuthority } from '../harness/certificates.ts';

const authority = new TestAuthority();
const files = { cacert: authority.cert, ...authority.issue('client') };

afterAll(() => authority.remove());

afterEach(() => void vi.unstubAllEnvs());

/** Returns whether the commands connect with TLS. */
function usesTls(flags: Texts, variable?: string): boolean {
  vi.stubEnv('FENCEPOST_TLS', variable);
  const tls = serverOptions({ timeout: '0', ...flags }).nodes[0]?.login.tls;
  expect(clientOptions({ node: [], ...flags }).tls).toEqual(tls);
  return tls !== undefined;
}

test('a certificate, key or authority implies TLS', () => {
  for (const [name, file] of Object.entries(files)) expect(usesTls({ [name]: file })).toBe(true);
  expect(usesTls({})).toBe(false);
  expect(() => usesTls(files, 'no')).toThrow("FENCEPOST_TLS is 'no', but --cacert");
});

test('FENCEPOST_TLS is yes or no, and --tls overrides it', () => {
  expect(usesTls({}, 'yes')).toBe(true);
  expect(usesTls({}, 'no')).toBe(false);
  expect(usesTls({ tls: 'yes' }, 'no')).toBe(true);
  expect(() => usesTls({}, '0')).toThrow("FENCEPOST_TLS: argument must be 'yes' or 'no', got '0'");
});

test('call uses FENCEPOST_NODES, unless the server has another address', () => {
  const addressesOf = (flags: Texts = {}) => {
    const { nodes } = serverOptions({ timeout: '0', ...flags });
    return nodes.map(({ host, port }) => `${host} ${port}`);
  };
  vi.stubEnv('FENCEPOST_NODES', ' [fd00::1]:7400, 10.0.0.2:7379');
  expect(addressesOf()).toEqual(['fd00::1 7400', '10.0.0.2 7379']);
  expect(addressesOf({ port: '7401' })).toEqual(['127.0.0.1 7401']);
  vi.stubEnv('FENCEPOST_NODES', '10.0.0.1');
  expect(addressesOf()).toEqual(['10.0.0.1 7379']);
  vi.stubEnv('FENCEPOST_PORT', '7402');
  expect(addressesOf()).toEqual(['127.0.0.1 7402']);
});

test("Kubernetes' FENCEPOST_PORT is no address, and doesn't hide FENCEPOST_NODES", () => {
  vi.stubEnv('FENCEPOST_PORT', 'tcp://10.96.0.7:7400');
  expect(clientOptions({})).toMatchObject({ host: '127.0.0.1', port: 7379 });
  vi.stubEnv('FENCEPOST_NODES', 'fencepost');
  expect(serverOptions({ timeout: '0' }).nodes).toMatchObject([{ host: 'fencepost', port: 7379 }]);
});

test('a variable is validated only if the command uses it', () => {
  vi.stubEnv('FENCEPOST_PORT', 'none');
  expect(clientOptions({ node: ['a:1'] }).nodes).toEqual(['a:1']);
  expect(() => clientOptions({ node: ['a'] })).toThrow('FENCEPOST_PORT');
  vi.stubEnv('FENCEPOST_REQUIREPASS_FILE', '/no/such/file');
  expect(clientOptions({ url: 'redis://:word@a:1' }).password).toBeUndefined();
  expect(() => clientOptions({ url: 'redis://a:1' })).toThrow('/no/such/file');
});
