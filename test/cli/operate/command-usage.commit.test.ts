import { expect, test } from 'vitest';
import {
  assess,
  differences,
  lastingState,
  usagesOf,
} from '../../../src/cli/operate/command-usage.ts';
import { parseInfo } from '../../../src/cli/operate/redis-servers.ts';
import { probes, redisCommands } from '../../../src/commands/redis-names.ts';

/** Returns the verdict, and the names in each group that isn't empty. */
function groupsOf(...lines: readonly string[]): Record<string, unknown> {
  const info = ['# Commandstats', ...lines.map((line) => `cmdstat_${line}`), ''].join('\r\n');
  const { verdict, ...groups } = assess(usagesOf([parseInfo(info)]));
  const names = Object.entries(groups)
    .filter(([, usages]) => usages.length > 0)
    .map(([group, usages]) => [group, usages.map(({ command }) => command)]);
  return { verdict, ...Object.fromEntries(names) };
}

const old = (name: string, calls = 1) => `${name}:calls=${calls},usec=9,usec_per_call=9.00`;
const line = (name: string, calls = 1, rejected = 0) =>
  `${old(name, calls)},rejected_calls=${rejected},failed_calls=0`;

test('Redis 5 and 6 name no subcommands, so PUBSUB may be NUMSUB', () => {
  const names = ['set', 'pubsub', 'client', 'script', 'memory', 'psync', 'host_', 'host:'];
  expect(groupsOf(...names.map((name) => old(name)))).toEqual({
    verdict: 'can-switch',
    unsafe: ['pubsub'],
    administrative: ['host:', 'client', 'memory', 'psync', 'script'],
    supported: ['set'],
  });
  expect(groupsOf(old('xgroup'))).toEqual({ verdict: 'blocked', missing: ['xgroup'] });
});

test("Valkey's handshake and Redisson's probe are no blockers", () => {
  const names = ['client|capa', 'commandlog|get', 'cluster|future', 'delifeq', 'waitaof'];
  expect(groupsOf(...names.map((name) => line(name)))).toEqual({
    verdict: 'can-switch',
    different: ['waitaof'],
    administrative: ['client|capa', 'cluster|future', 'commandlog|get'],
    supported: ['delifeq'],
  });
});

test('commands of modules and of newer versions are blockers, the most used first', () => {
  expect(groupsOf(line('JSON.SET'), line('hexpire', 7), line('future', 3))).toEqual({
    verdict: 'blocked',
    missing: ['hexpire', 'future', 'json.set'],
  });
});

test('a command counts if it was only rejected, but not if it was never called', () => {
  expect(groupsOf(line('xadd', 0, 2), line('geoadd', 0))).toEqual({
    verdict: 'blocked',
    missing: ['xadd'],
  });
});

test.each([
  { what: 'no statistics', lines: [] },
  { what: 'only redirected calls', lines: [line('set', 0, 5)] },
  {
    what: 'only monitoring and Sentinels',
    lines: ['ping', 'info', 'publish', 'subscribe', 'scan', 'memory|usage'].map((name) =>
      line(name),
    ),
  },
])('a server with $what allows no verdict', ({ lines }) => {
  expect(groupsOf(...lines).verdict).toBe('unknown');
});

test('counters, semaphores and rate limiters are state that outlives a lock', () => {
  const names = ['decrby', 'hsetnx', 'incr', 'set'];
  expect(groupsOf(...names.map((name) => line(name)))).toEqual({
    verdict: 'can-switch',
    lasting: ['decrby', 'hsetnx', 'incr'],
    supported: names,
  });
});

test('all differences and probes are about Redis commands', () => {
  const names = [...differences.keys(), ...lastingState.keys(), ...probes];
  expect(names.filter((name) => !redisCommands.has(name))).toEqual([]);
});

test('a program that confirms its lock with WAIT needs a cluster', () => {
  expect(groupsOf(line('set'), line('wait'))).toEqual({
    verdict: 'can-switch',
    needsCluster: ['wait'],
    supported: ['set'],
  });
});
