import { expect, test, vi } from 'vitest';

// The server provides the page's packages, so this file doesn't resolve in Node.js.
vi.mock('../../dashboard/html.js', () => ({
  html: (strings: TemplateStringsArray, ...values: unknown[]) => String.raw(strings, ...values),
}));
const path = '../../dashboard/cluster.js';
const { healthOf, Nodes, Warnings } = await import(path);

/** Returns a response of `GET /v1/cluster`. Nodes after the third are learners. */
function clusterOf(state: string, states: string, partition: object = {}) {
  const nodes = states.split(' ').map((each, at) => ({ id: at + 1, state: each, role: 'voter' }));
  const partitions = [{ id: 1, leader: 1, voters: [1, 2, 3], ...partition }];
  return { node: 1, state, nodes, partitions, warnings: [] };
}

test('a cluster with any warning is not shown as good', () => {
  const data = { ...clusterOf('ok', 'up up up'), warnings: ['the clock of node 2 is ahead'] };
  expect(healthOf({ data })).toMatchObject({ level: 'warning' });
  expect(Warnings({ cluster: data })).toContain('the clock of node 2 is ahead');
});

test('no node is shown as up while the node of the page is silent', () => {
  const data = clusterOf('ok', 'up up up');
  const health = healthOf({ data, isOld: true, askedAtMs: 1 });
  expect(health).toMatchObject({ level: 'unknown', title: 'Waiting for node 1' });
  const table = Nodes({ cluster: data, lags: undefined, isOld: true });
  expect(table).toContain('bad>no response<');
  expect(table).not.toContain('>up<');
});

test('the page shows an overload', () => {
  const data = { ...clusterOf('ok', 'up up up'), overloadWarning: 'node 2 is overloaded' };
  expect(healthOf({ data })).toMatchObject({
    level: 'warning',
    title: 'Requests are waiting too long',
  });
});

test('the headline names a recovery period, also while a node is down', () => {
  const cluster = clusterOf('degraded: 2 of 3 voters reachable', 'up up down');
  expect(healthOf({ data: { ...cluster, recoveryWarning: 'a recovery period began' } })).toEqual({
    level: 'warning',
    title: 'Some locks are refused after a recovery',
    text:
      'Node 3 is not healthy. Degraded: 2 of 3 voters reachable. ' +
      'The service stops if another node fails.',
  });
});

test('the warning of a recovery period remains if the leader is too old to describe it', () => {
  const recoveryWarning = 'a recovery period began';
  const cluster = { ...clusterOf('ok', 'up up up'), warnings: [recoveryWarning], recoveryWarning };
  expect(Warnings({ cluster })).toContain(recoveryWarning);
  expect(Warnings({ cluster, showsRecovery: true })).not.toContain(recoveryWarning);
});

test('the page reports nothing as good before the first response', () => {
  expect(healthOf({})).toMatchObject({ level: 'unknown' });
});

test.each([
  ['ok', 'up up up', 'good', 'The service is working', 'All 3 nodes are up.'],
  ['ok', 'up up up down', 'warning', 'Node 4 is not healthy', 'The service is working.'],
  [
    'degraded: node 2 does not reach node 3',
    'up up up',
    'warning',
    'The cluster is degraded',
    'Degraded: node 2 does not reach node 3. The service is working.',
  ],
  [
    'degraded: 2 of 3 voters reachable',
    'up slow-disk down',
    'warning',
    'Nodes 2 and 3 are not healthy',
    'Degraded: 2 of 3 voters reachable. The service is working, but stops if another node fails.',
  ],
  [
    'degraded: 1 of 3 voters reachable',
    'up stalled-disk lagging',
    'bad',
    'Locks are unavailable on this node',
    'Degraded: 1 of 3 voters reachable. This node sees no healthy majority.',
  ],
  [
    '1 of 2 partitions are unavailable on node 1',
    'up one-way up',
    'bad',
    'Locks are unavailable on this node',
    '1 of 2 partitions are unavailable on node 1.',
  ],
])('the state "%s" with the nodes "%s" is %s', (state, states, level, title, text) => {
  expect(healthOf({ data: clusterOf(state, states) })).toEqual({ level, title, text });
});

test('a node without data does not blame the majority', () => {
  const data = clusterOf('node 1 has no data yet', 'up up up', { leader: null, voters: [] });
  expect(healthOf({ data })).toMatchObject({ level: 'bad', text: 'Node 1 has no data yet.' });
});

test.each([
  ['up', 'good'],
  ['connecting', 'warning'],
  ['slow-disk', 'warning'],
  ['stalled-disk', 'bad'],
  ['lagging', 'bad'],
  ['one-way', 'bad'],
  ['down', 'bad'],
])('the table shows a node that is %s as %s', (state, level) => {
  expect(Nodes({ cluster: clusterOf('ok', state), lags: [] })).toContain(`${level}>${state}<`);
});
