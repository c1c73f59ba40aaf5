import { describe, expect, test } from 'vitest';
import { seedOf } from '../seed.ts';
import { compare, type RunOptions } from './run.ts';
import { type Answer, SeparateServers, type SocketOptions } from './servers.ts';
import { stalePlots } from './stale-stories.ts';
import { Timeline } from './timeline.ts';

type Fault = (args: readonly string[], run: (args: readonly string[]) => Answer) => Answer;

/** Returns the kinds of violations on separate servers whose clients' commands have a fault. */
async function kindsWith(client: string, fault: Fault): Promise<readonly string[]> {
  class FaultyServers extends SeparateServers {
    override accept(options: SocketOptions) {
      const read = (args: readonly string[]) =>
        options.onReply(fault(args, (changed) => this.ask(options, changed)));
      return { read, endInput: options.onClose };
    }
  }
  const createServers = (timeline: Timeline) => new FaultyServers(timeline);
  const { violations } = await compare({ seed: 1, nodeCount: 3, client, createServers });
  return violations.map(({ kind }) => kind);
}

async function violationsOf(options: RunOptions, seedCount: number): Promise<readonly string[]> {
  const found: string[] = [];
  for (let seed = options.seed; seed < options.seed + seedCount; seed += 1) {
    const { violations, counts } = await compare({ ...options, seed });
    expect(counts.get('grants and extensions')).toBeGreaterThan(10);
    found.push(...violations.map(({ kind, message }) => `seed ${seed}, ${kind}: ${message}`));
  }
  return found;
}

const calls = (args: readonly string[], command: string): boolean =>
  args[0] === 'EVAL' && args[1]?.includes(`redis.call('${command}'`) === true;

describe('the comparison with separate Redis servers', () => {
  test('the cluster is no worse for any client', async () => {
    expect(await violationsOf({ seed: seedOf() }, 2)).toEqual([]);
  });

  test('separate servers cause no violation', async () => {
    const createServers = (timeline: Timeline) => new SeparateServers(timeline);
    expect(await violationsOf({ seed: seedOf(), createServers }, 2)).toEqual([]);
  });

  test('separate servers run KFORCE, which random commands include', () => {
    const servers = new SeparateServers(new Timeline(1));
    const ask = (...args: string[]) => servers.ask({ nodeId: 1, isBalanced: false }, args);
    ask('KLOCK', 'job', 'me', '60000');
    expect(ask('KFORCE', 'job')).not.toBeInstanceOf(Error);
    expect(ask('EXISTS', 'job')).toBe(0);
  });

  test('a seed repeats its run', async () => {
    const options = { seed: seedOf(), nodeCount: 3, client: 'permits' };
    expect((await compare(options)).trace).toEqual((await compare(options)).trace);
  });

  test('negative control: an acquisition that ignores its rival is found', async () => {
    const kinds = await kindsWith('redsync', (args, run) => run(args.filter((a) => a !== 'NX')));
    expect(kinds).toEqual(expect.arrayContaining(['overlap', 'lost lock']));
  });

  test('negative control: a release that leaves the lock is found', async () => {
    const kinds = await kindsWith('redsync', (args, run) => (calls(args, 'del') ? 1 : run(args)));
    expect(kinds).toEqual(expect.arrayContaining(['lock stays', 'release without effect']));
  });

  test('negative control: a PERSIST without effect is found', async () => {
    const kinds = await kindsWith('PERSIST', (args, run) =>
      run(calls(args, 'persist') ? args.map((a) => a.replace(`'persist'`, `'ttl'`)) : args),
    );
    expect(kinds).toContain('change without effect');
  });

  test('negative control: refusals of a valid holder are found', async () => {
    const kinds = await kindsWith('redsync', (args, run) => (args[0] === 'EVAL' ? 0 : run(args)));
    expect(kinds).toEqual(expect.arrayContaining(['failed extend', 'failed release']));
  });

  test('negative control: a refusal of a free lock is found', async () => {
    const kinds = await kindsWith('redsync', (args, run) => (args[0] === 'SET' ? null : run(args)));
    expect(kinds).toContain('failed acquire');
  });

  test('negative control: a wrong reply to a client with one address is found', async () => {
    const kinds = await kindsWith('permits', (args, run) => (run(args) === 1 ? 0 : 1));
    expect(kinds).toContain('wrong reply');
  });

  test('negative control: a server that throws is found', async () => {
    const kinds = await kindsWith('redsync', () => {
      throw new Error('a string has no elements');
    });
    expect(kinds).toEqual(['crash']);
  });
});

describe('the comparison of delayed commands with one Redis', () => {
  const late = new Error('LATE the command was delayed');

  test('a new lease outlasts the release that each kind of fault has delayed', async () => {
    const faults = ['frozen follower', 'frozen leader', 'stalled link', 'slow failover'];
    const missing = new Set([
      ...faults.map((fault) => `releases that a new lease has overtaken, ${fault}`),
      'late releases that nothing has overtaken',
      'releases whose client has waited',
    ]);
    for (let seed = 1; seed <= 10 && missing.size > 0; seed += 1) {
      const { violations, counts } = await compare({ seed, client: 'delayed' });
      expect(violations).toEqual([]);
      for (const name of counts.keys()) missing.delete(name);
    }
    expect([...missing]).toEqual([]);
  });

  // In these seeds, the stalled link connects the leaders of partitions 0 and 1.
  test.each([810035, 1961314857])('scripts outlast a stalled link in seed %i', async (seed) => {
    expect((await compare({ seed, client: 'delayed' })).violations).toEqual([]);
  });

  test('negative control: one server behind three proxies that pause has two holders', async () => {
    class Proxies extends SeparateServers {
      override readonly isSeparate = false;

      override ask(_at: unknown, args: readonly string[]): Answer {
        return super.ask({ nodeId: 1, isBalanced: true }, args);
      }
    }
    const createServers = (timeline: Timeline) => new Proxies(timeline);
    const { violations } = await compare({ seed: 1, client: 'delayed DEL', createServers });
    expect(new Set(violations.map(({ kind }) => kind))).toEqual(new Set(['overlap']));
  });

  test('negative control: a server that drops every release is found', async () => {
    const kinds = await kindsWith('delayed DEL', (args, run) =>
      args[0] === 'DEL' ? late : run(args),
    );
    expect(kinds).toEqual(expect.arrayContaining(['early LATE', 'release without effect']));
  });

  test('negative control: a lock whose PEXPIRE is dropped is found', async () => {
    const kinds = await kindsWith('delayed DEL', (args, run) =>
      args[0] === 'PEXPIRE' ? late : run(args),
    );
    expect(new Set(kinds)).toEqual(new Set(['lock stays']));
  });
});

describe('the comparison of stale releases with one Redis', () => {
  test('the next lease outlasts the release in each plot', async () => {
    const missing = new Set(stalePlots.map(({ name }) => `leases that follow a stale ${name}`));
    for (let seed = 1; seed <= 10 && missing.size > 0; seed += 1) {
      const { violations, counts } = await compare({ seed, client: 'stale' });
      expect(violations).toEqual([]);
      for (const name of counts.keys()) missing.delete(name);
    }
    expect([...missing]).toEqual([]);
  });
});

describe('the comparison of pools with one Redis', () => {
  test('pools and reentrant locks leave no lock apart from the exceptions', async () => {
    for (const seed of [1, 2, 3]) {
      const { violations, counts } = await compare({ seed, client: 'pooled' });
      expect(violations).toEqual([]);
      expect(counts.get('locks that pools have freed')).toBeGreaterThan(20);
    }
  });

  test('negative control: a pool on several nodes leaves locks, which are counted', async () => {
    const { violations, counts } = await compare({ seed: 1, client: 'pooled', splitsPools: true });
    expect(new Set(violations.map(({ kind }) => kind))).toEqual(new Set(['lock stays']));
    expect(counts.get('locks left without an exception')).toBe(violations.length);
  });

  test('negative control: an unlock that leaves its hold is found', async () => {
    const kinds = await kindsWith('pooled reentrant', (args, run) =>
      calls(args, 'del') ? 1 : run(args),
    );
    expect(kinds).toContain('lock stays');
  });

  test('negative control: an unlock that counts twice is found', async () => {
    const kinds = await kindsWith('pooled reentrant', (args, run) =>
      run(args.map((arg) => arg.replace(', -1)', ', -2)'))),
    );
    expect(kinds).toContain('overlap');
  });
});
