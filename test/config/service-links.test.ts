import { expect, test } from 'vitest';
import { readSettings } from '../../src/config/config.ts';
import { chosenSettings } from '../../src/config/config-table.ts';

/** Returns the variables that the kubelet derives from a service with one named port. */
function linksOf(service: string, host: string): Record<string, string> {
  const prefix = service.toUpperCase().replaceAll('-', '_');
  const url = `tcp://${host.includes(':') ? `[${host}]` : host}:7400`;
  const values = {
    SERVICE_HOST: host,
    SERVICE_PORT: '7400',
    SERVICE_PORT_MY_NAME: '7400',
    PORT: url,
    PORT_7400_TCP: url,
    PORT_7400_TCP_PROTO: 'tcp',
    PORT_7400_TCP_PORT: '7400',
    PORT_7400_TCP_ADDR: host,
  };
  return Object.fromEntries(
    Object.entries(values).map(([end, text]) => [`${prefix}_${end}`, text]),
  );
}

const read = (environment: Record<string, string>) =>
  readSettings({ flags: {}, environment, readFile: () => '' });

test.each(['10.96.0.7', 'fd00::7'])('services at %s set nothing, without a warning', (host) => {
  const names = chosenSettings.map(({ flag }) => `fencepost-${flag.replace(/-port$/, '')}`);
  for (const service of ['fencepost', 'fencepost-1', ...names]) {
    expect(read(linksOf(service, host)), service).toEqual(new Map());
  }
});

test('other invalid ports and unknown variables are still reported', () => {
  expect(() => read({ FENCEPOST_PORT: 'redis://host:7379' })).toThrow('FENCEPOST_PORT');
  expect(() => read({ FENCEPOST_HTPP_PORT: '8379' })).toThrow('FENCEPOST_HTPP_PORT');
});
