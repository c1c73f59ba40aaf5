import { expect, test } from 'vitest';
import { readSettings } from '../../src/config/config.ts';

const read = (name: string) =>
  readSettings({
    flags: {},
    environment: { [`FENCEPOST_${name}`]: 'hunter2' },
    readFile: () => '',
  });

test.each([
  ['PASSWORD', 'REQUIREPASS'],
  ['PASSWORD_FILE', 'REQUIREPASS or FENCEPOST_REQUIREPASS_FILE'],
  ['REQUIRE_PASS', 'REQUIREPASS'],
  ['REQUIREPAS', 'REQUIREPASS'],
  ['REQIUREPASS', 'REQUIREPASS'],
  ['requirepass', 'REQUIREPASS'],
  ['ACL_FILE', 'ACLFILE'],
  ['BIND', 'HOST'],
  ['DIR', 'DATA'],
  ['DATA_DIR', 'DATA'],
  ['CLUSTER_SECRET', 'CLUSTER_SECRET_FILE'],
  ['TLS_CERT', 'TLS_CERT_FILE'],
  ['MAX_MEMORY', 'MAXMEMORY'],
])('FENCEPOST_%s is refused, with the advice to write FENCEPOST_%s', (name, meant) => {
  expect(() => read(name)).toThrow(`unknown variable FENCEPOST_${name}: write FENCEPOST_${meant}`);
  expect(() => read(name)).not.toThrow('hunter2');
});

test.each([
  ...['NODES', 'USER', 'TLS', 'CACERT', 'CERT', 'KEY'],
  ...['TOKEN', 'JOB', 'JOB_FD'],
  ...['URL', 'VERSION', 'IMAGE', 'PREFIX', 'DB', 'PATH', 'HOME', 'ENABLED', 'BIN'],
])('FENCEPOST_%s belongs to a command, a job or an application', (name) => {
  expect(read(name)).toEqual(new Map());
});
