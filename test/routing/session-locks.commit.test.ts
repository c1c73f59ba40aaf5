import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { type Answer, type Client, plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

const ttlMs = 3_000;
const lock = `KLOCK a me ${ttlMs} SESSION`;

/** Runs a command on its own connection to node 1, and returns the reply. */
function ask(cluster: SmallCluster, line: string): unknown {
  return askAs(cluster, cluster.node(1).open(), line);
}

function askAs(cluster: SmallCluster, client: Client, line: string): unknown {
  const outcome = client.say(line);
  cluster.settle();
  return plainReply(outcome);
}

describe('KLOCK with SESSION', () => {
  test.each([1, 2])('holds the lock until the connection to node %i closes', (id) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(id).open();
    expect(askAs(cluster, client, lock)).toBe(1);
    cluster.run(5 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('holds the lock while leadership moves, and lets it expire if its node dies', () => {
    const cluster = new SmallCluster().lead(1);
    expect(askAs(cluster, cluster.node(2).open(), lock)).toBe(1);
    cluster.lead(3).run(2 * ttlMs);
    cluster.lead(2).run(2 * ttlMs);
    cluster.lead(1).run(2 * ttlMs);
    cluster.kill(2);
    cluster.run((ttlMs * 2) / 3 - tickMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    cluster.run(ttlMs / 3 + 2 * tickMs);
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('releases the lock of a client that disconnects before it gets the reply', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.say(lock);
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
    expect(ask(cluster, 'SET a you')).toBe('OK');
  });

  test.each([1, 2])('keeps the lock if node %i cannot release it', (id) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(id).open();
    askAs(cluster, client, lock);
    expect(askAs(cluster, client, 'KUNLOCK a me WRONG')).toMatch(/syntax error/);
    cluster.run(2 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('extends the lock in time if --max-ttl becomes shorter than its time to live', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, `KLOCK a me ${3 * ttlMs} SESSION`);
    cluster.ttlMsMax = ttlMs;
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'KLOCK a other 1000')).toBeNull();
    cluster.ttlMsMax = ttlMs / 2;
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'KLOCK a other 1000')).toBeNull();
    expect(client.isOpen).toBe(true);
  });

  test('waits for the lock, and then holds it until the connection closes', () => {
    const cluster = new SmallCluster().lead(1);
    ask(cluster, 'KLOCK a other 60000');
    const client = cluster.node(2).open();
    const outcome: Answer = client.say(`${lock} WAIT 60000`);
    cluster.run(4 * ttlMs);
    expect(plainReply(outcome)).toBe('waits');
    ask(cluster, 'KUNLOCK a other');
    expect(plainReply(outcome)).toBe(2);
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test.each(['SHARED', 'LIMIT 2'])('releases only the hold of its client with %s', (mode) => {
    const cluster = new SmallCluster().lead(1);
    const [client, other] = [cluster.node(2).open(), cluster.node(3).open()];
    askAs(cluster, client, `${lock} ${mode}`);
    askAs(cluster, other, `KLOCK a other ${ttlMs} SESSION ${mode}`);
    cluster.run(4 * ttlMs);
    expect(ask(cluster, `KLOCK a third ${ttlMs}`)).toBeNull();
    client.close();
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'KUNLOCK a me')).toBe(0);
    expect(ask(cluster, `KLOCK a third ${ttlMs}`)).toBeNull();
    other.close();
    cluster.settle();
    expect(ask(cluster, 'EXISTS a')).toBe(0);
  });

  test.each([
    ['extended', 'KEXTEND a me 9000'],
    ['acquired again', 'KLOCK a me 9000'],
    ['released and acquired again', 'KUNLOCK a me, KLOCK a me 9000'],
  ])('neither extends nor releases a lock that its owner has %s', (_, lines) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, lock);
    for (const line of lines.split(', ')) ask(cluster, line);
    cluster.run(ttlMs);
    expect(Number(ask(cluster, 'PTTL a'))).toBeLessThanOrEqual(9_000 - ttlMs);
    expect(client.isOpen).toBe(true);
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBe('me');
    cluster.run(9_000);
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('binds the lock to the last connection on which the owner used SESSION', () => {
    const cluster = new SmallCluster().lead(1);
    const [first, second] = [cluster.node(2).open(), cluster.node(3).open()];
    expect(askAs(cluster, first, lock)).toBe(1);
    expect(askAs(cluster, second, lock)).toBe(1);
    first.close();
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    second.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('never acquires a lost lock again, and leaves that of another owner alone', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, lock);
    askAs(cluster, client, 'DEL a');
    cluster.run(ttlMs);
    expect(ask(cluster, 'GET a')).toBeNull();
    askAs(cluster, client, lock);
    ask(cluster, 'KUNLOCK a me');
    ask(cluster, 'KLOCK a you 9000');
    cluster.run(ttlMs);
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBe('you');
    expect(Number(ask(cluster, 'PTTL a'))).toBeLessThanOrEqual(9_000 - ttlMs);
  });

  test('closes the connection if the node cannot extend the lock in time', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, lock);
    const released = cluster.node(2).open();
    askAs(cluster, released, `KLOCK b me ${ttlMs} SESSION`);
    askAs(cluster, released, 'KUNLOCK b me');
    cluster.isolate(2);
    cluster.run(0.9 * ttlMs - tickMs);
    expect(client.isOpen).toBe(true);
    cluster.run(tickMs);
    expect(client.isOpen).toBe(false);
    // This client held no lock.
    expect(released.isOpen).toBe(true);
    cluster.run(0.1 * ttlMs + 2 * tickMs);
    expect(ask(cluster, 'KLOCK a you 60000')).toBe(3);
    cluster.heal();
    cluster.run(2 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('you');
  });

  test('closes the connection if the lock has expired while its node was paused', () => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(2);
    const client = node.open();
    askAs(cluster, client, lock);
    node.alive = false;
    cluster.run(2 * ttlMs);
    expect(ask(cluster, 'GET a')).toBeNull();
    node.alive = true;
    cluster.run(4 * tickMs);
    expect(client.isOpen).toBe(false);
  });

  test('is refused above the limit of a connection, except for a lock that it holds', () => {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    const client = cluster.node(1).open();
    const acquire = (at: number): Answer => client.say(`KLOCK ${at} me ${ttlMs} SESSION`);
    for (let at = 0; at < limits.sessionLocksPerConnectionMax; at += 1) acquire(at);
    cluster.settle();
    expect(acquire(-1).reply).toMatchObject({ text: expect.stringContaining('too many locks') });
    const repeated = acquire(0);
    client.say('KUNLOCK 1 me');
    const next = acquire(-1);
    cluster.settle();
    expect(plainReply(repeated)).toBe(1);
    expect(plainReply(next)).toBe(limits.sessionLocksPerConnectionMax + 1);
    client.close();
    cluster.settle();
    expect(cluster.node(1).partition(1).keyspace.size(0)).toBe(0);
  });

  test('is refused if the node would have to extend the locks of a connection too often', () => {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    const client = cluster.node(1).open();
    const countMax = Math.floor(limits.sessionExtensionsPerConnectionMax / 3);
    for (let at = 0; at < countMax; at += 1) client.say(`KLOCK ${at} me 1000 SESSION`);
    cluster.settle();
    expect(askAs(cluster, client, 'KLOCK last me 1000 SESSION')).toMatch(/^ERR .* too often/);
    expect(askAs(cluster, client, 'KLOCK last me 60000 SESSION')).toBe(countMax + 1);
    expect(askAs(cluster, client, 'KLOCK last me 1000 SESSION')).toMatch(/^ERR .* too often/);
    expect(askAs(cluster, client, 'KLOCK 0 me 1000 SESSION')).toBe(1);
  });

  test('is refused above the limit of extensions even if many requests arrive at once', () => {
    const cluster = new SmallCluster().lead(1);
    expect(askAs(cluster, cluster.node(2).open(), 'KLOCK a me x SESSION')).toMatch(
      /not an integer/,
    );
    const acquire = (_: unknown, at: number): Answer[] => {
      const client = cluster.node(2).open();
      const keys = Array.from({ length: 1_000 }, (_, key) => `${at}:${key}`);
      return keys.map((key) => client.say(`KLOCK ${key} me 1000 SESSION`));
    };
    const outcomes = Array.from({ length: 4 }, acquire).flat();
    cluster.settle();
    const grantedCount = outcomes.filter((each) => each.reply.kind === 'integer').length;
    expect(grantedCount).toBe(Math.floor(limits.sessionExtensionsMax / 3));
    expect(ask(cluster, 'KLOCK a me 60000 SESSION')).toBeTypeOf('number');
  });

  test('is refused in a transaction, and with a very short time to live', () => {
    const cluster = new SmallCluster().lead(1);
    const text = "ERR KLOCK with SESSION can't be used in a script or transaction";
    const transaction = cluster.node(1).open().transaction(lock);
    cluster.settle();
    expect(plainReply(transaction)).toEqual([text]);
    expect(ask(cluster, 'KLOCK a me 999 SESSION')).toMatch(/must be at least 1000 ms/);
    expect(ask(cluster, 'KLOCK a me 0 SESSION')).toMatch(/invalid expire time/);
    expect(ask(cluster, 'GET a')).toBeNull();
  });
});

describe.each([1, 2])('after KEXTEND on the connection of a lock with SESSION to node %i', (id) => {
  function extendBy(ms: number, mode = ''): readonly [SmallCluster, Client] {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(id).open();
    askAs(cluster, client, lock + mode);
    expect(askAs(cluster, client, `KEXTEND a me ${ms}`)).toBe(1);
    return [cluster, client];
  }

  test.each([1, ttlMs, 3 * ttlMs])('by %i ms, the node keeps extending', (ms) => {
    for (const mode of ['', ' SHARED', ' LIMIT 2']) {
      const [cluster, client] = extendBy(ms, mode);
      cluster.run(6 * ttlMs);
      expect([client.isOpen, ask(cluster, 'KLOCK a next 1000')]).toEqual([true, null]);
      client.close();
      cluster.settle();
      expect(ask(cluster, 'EXISTS a')).toBe(0);
    }
  });

  test.each([
    [['KUNLOCK a me', lock], null],
    [[`KEXTEND a me ${9 * ttlMs}`, lock], 'me'],
  ])('the pipeline %j keeps the promise only for the same lease', (lines, holder) => {
    const [cluster, client] = extendBy(5 * ttlMs);
    for (const line of lines) client.say(line);
    cluster.run(ttlMs);
    client.close();
    cluster.run(holder === null ? tickMs : 6 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe(holder);
  });

  test.each(['disconnect', 'cut'])('a %s ends the lease no sooner than asked for', (fault) => {
    const [cluster, client] = extendBy(5 * ttlMs);
    cluster.lead(3).run(ttlMs);
    if (fault === 'cut') cluster.isolate(id);
    else client.close();
    const read = (): unknown => askAs(cluster, cluster.node(3).open(), 'GET a');
    cluster.run(3.5 * ttlMs);
    expect(read()).toBe('me');
    cluster.run(ttlMs);
    expect(read()).toBeNull();
  });

  test('one in a transaction or a script is refused, and the node keeps extending', () => {
    const [cluster, client] = extendBy(1);
    const answers = [
      client.transaction('KEXTEND a me 3000'),
      client.run('EVAL', "return redis.call('KEXTEND', KEYS[1], 'me', 3000)", '1', 'a'),
    ];
    cluster.run(4 * ttlMs);
    for (const answer of answers) expect(`${plainReply(answer)}`).toContain('send it on its own');
    expect([client.isOpen, ask(cluster, 'GET a')]).toEqual([true, 'me']);
  });

  test("another owner's extension is refused", () => {
    const [cluster, client] = extendBy(1);
    expect(askAs(cluster, client, 'KEXTEND a you 9000')).toBeNull();
  });
});

/** Has another client wait for the lock, and checks that it never holds it beside the first. */
function expectClosedFirst(cluster: SmallCluster, holder: Client): void {
  const next = cluster.node(1).open().say('KLOCK a next 60000 WAIT 60000');
  cluster.settle();
  while (holder.isOpen) {
    expect(plainReply(next)).toBe('waits');
    cluster.run(tickMs);
  }
  expect(plainReply(next)).toBe('waits');
  cluster.run(10_000);
  expect(plainReply(next)).toBeTypeOf('number');
}

/** Advances the clock while node 2 neither runs nor receives anything, and then cuts it off. */
function pauseAndIsolate(cluster: SmallCluster, ms: number): void {
  cluster.node(2).alive = false;
  cluster.run(ms);
  cluster.node(2).alive = true;
  cluster.isolate(2);
}

describe('the connection of a lock with SESSION', () => {
  test.each([1_000, 1_010, 1_049, 3_333])('closes before a lease of %i ms expires', (ms) => {
    for (const heldMs of [0, 350, 2_000]) {
      const cluster = new SmallCluster().lead(1);
      const client = cluster.node(2).open();
      askAs(cluster, client, `KLOCK a me ${ms} SESSION`);
      cluster.run(heldMs).isolate(2);
      expectClosedFirst(cluster, client);
    }
  });

  test('closes in time if its node was paused before it tried to extend the lock', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, 'KLOCK a me 10000 SESSION');
    pauseAndIsolate(cluster, 8_000);
    expectClosedFirst(cluster, client);
  });

  test('closes in time if an unconfirmed extension has shortened the lease', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, 'KLOCK a me 60000 SESSION');
    cluster.run(1_000);
    cluster.ttlMsMax = 1_000;
    cluster.tick();
    while (cluster.deliver(2, 1));
    cluster.isolate(2);
    cluster.run(1_000 - tickMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    expect(client.isOpen).toBe(false);
  });

  test('gets no token after a wait until an extension has confirmed the lease', () => {
    const cluster = new SmallCluster().lead(1);
    ask(cluster, 'KLOCK a other 60000');
    const client = cluster.node(2).open();
    const outcome = client.say(`${lock} WAIT 60000`);
    cluster.run(ttlMs);
    // The grant takes most of the time to live to reach node 2.
    const slow = cluster.link(1, 2);
    cluster.node(1).open().say('KUNLOCK a other');
    cluster.node(1).endTurn();
    while (cluster.deliver(1, 3) || cluster.deliver(3, 1));
    const delayed = slow.packets.splice(0);
    slow.up = false;
    cluster.run(ttlMs - 4 * tickMs);
    slow.packets.push(...delayed);
    while (cluster.deliver(1, 2));
    cluster.isolate(2);
    cluster.run(6 * tickMs);
    expect(ask(cluster, 'KLOCK a next 60000')).toBe(3);
    expect(plainReply(outcome)).toBe('waits');
    cluster.run(ttlMs);
    expect(client.isOpen).toBe(false);
  });

  describe.each([1, 2])('at node %i', (id) => {
    describe.each(['', ' SHARED', ' LIMIT 2'])('with%s', (mode) => {
      const hold = (): readonly [SmallCluster, Client] => {
        const cluster = new SmallCluster().lead(1);
        const client = cluster.node(id).open();
        askAs(cluster, client, lock + mode);
        return [cluster, client];
      };

      test.each([
        ...['KFORCE a', 'KFORCE a OWNER me', 'FLUSHDB', 'FLUSHALL'],
        ...['DEL a', 'SET a you'],
        ...(mode === ''
          ? ['RENAME a b', 'PEXPIRE a 0', 'PEXPIRE a 500', 'KLOCK a me 60000 SESSION']
          : []),
      ])('closes promptly after %s by another client', (line) => {
        const [cluster, client] = hold();
        const bystander = cluster.node(id).open();
        bystander.session.db = line === 'FLUSHDB' ? 1 : 0;
        askAs(cluster, bystander, `KLOCK c other ${ttlMs} SESSION`);
        expect([1, 'OK']).toContain(ask(cluster, line));
        // A follower learns of the commit with the next heartbeat.
        cluster.run(id === 1 ? tickMs : 3 * tickMs);
        expect([client.isOpen, bystander.isOpen]).toEqual([false, line !== 'FLUSHALL']);
      });

      test.each([
        ...['KUNLOCK a me', 'KMUNLOCK 1 a me'].flatMap((line) => [
          [line, 'the same'],
          [line, 'another'],
        ]),
        ['KEXTEND a me 9000', 'another'],
        ['DEL a', 'the same'],
      ])('stays open after %s on %s connection', (line = '', connection) => {
        const [cluster, client] = hold();
        askAs(cluster, connection === 'another' ? cluster.node(3).open() : client, line);
        cluster.run(4 * ttlMs);
        expect(client.isOpen).toBe(true);
        expect(cluster.node(id).router.holdsLocks(client.session)).toBe(false);
        expect(cluster.node(id).partition(1).onEffect).toBeUndefined();
      });
    });

    test.each(['KUNLOCK a me', 'DEL a', 'KEXTEND a me 9000', lock])(
      'stays open if %s follows the request in a pipeline',
      (line) => {
        const cluster = new SmallCluster().lead(1);
        const client = cluster.node(id).open();
        client.say(lock);
        askAs(cluster, client, line);
        cluster.run(4 * ttlMs);
        expect(client.isOpen).toBe(true);
        expect(ask(cluster, 'GET a')).toBe(/^(KLOCK|KEXTEND)/.test(line) ? 'me' : null);
      },
    );

    test('stays open if a script or a transaction of its own releases the lock', () => {
      const cluster = new SmallCluster().lead(1);
      const client = cluster.node(id).open();
      askAs(cluster, client, lock);
      client.run('EVAL', "return redis.call('DEL', KEYS[1])", '1', 'a');
      expect(askAs(cluster, client, lock)).toBe(2);
      client.transaction('DEL a');
      cluster.run(2 * ttlMs);
      expect([client.isOpen, ask(cluster, 'GET a')]).toEqual([true, null]);
    });

    test('stays open if the flush that ends another lease grants it the lock', () => {
      const cluster = new SmallCluster().lead(1);
      ask(cluster, 'KLOCK a other 60000');
      const client = cluster.node(id).open();
      const outcome = client.say(`${lock} WAIT 60000`);
      cluster.run(ttlMs);
      ask(cluster, 'FLUSHDB');
      cluster.run(2 * ttlMs);
      // The floor of KFENCE has token 2.
      expect([plainReply(outcome), client.isOpen]).toEqual([3, true]);
    });
  });

  test('closes after a refused extension if its replica has not shown the change', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, lock);
    // As if the replica had installed a snapshot.
    cluster.node(2).partition(1).onEffect = undefined;
    ask(cluster, 'KFORCE a');
    cluster.run(ttlMs / 3 + 2 * tickMs);
    expect(client.isOpen).toBe(false);
  });
});

describe('KLOCK with SESSION HEARTBEAT', () => {
  const beating = `${lock} heartbeat`;

  /** Opens a connection whose signs of life the test controls. */
  function openAt(cluster: SmallCluster, id: number) {
    const client = cluster.node(id).open();
    const life = { hasSign: false };
    client.session.connection.takeSignOfLife = () => {
      const { hasSign } = life;
      life.hasSign = false;
      return hasSign;
    };
    return { client, beat: () => Object.assign(life, { hasSign: true }) };
  }

  test.each([1, 2])('node %i releases the lock a time to live after the last one', (id) => {
    const cluster = new SmallCluster().lead(1);
    const { client, beat } = openAt(cluster, id);
    expect(askAs(cluster, client, beating)).toBe(1);
    for (let count = 0; count < 4; count += 1) {
      beat();
      cluster.run(ttlMs);
      expect(ask(cluster, 'GET a')).toBe('me');
    }
    cluster.run(2 * tickMs);
    expect([client.isOpen, ask(cluster, 'GET a')]).toEqual([false, null]);
  });

  test('the leader does not see the option', () => {
    const cluster = new SmallCluster().lead(1);
    const outcome = cluster.node(2).open().say('KLOCK HEARTBEAT HEARTBEAT 3000 heartbeat SESSION');
    cluster.node(2).endTurn();
    const bodies = cluster.link(2, 1).packets.map((packet) => 'body' in packet && packet.body);
    expect(bodies.join()).toMatch(/HEARTBEAT.+HEARTBEAT.+3000.+SESSION/s);
    expect(bodies.join()).not.toContain('heartbeat');
    cluster.settle();
    expect(plainReply(outcome)).toBe(1);
  });

  test('a waiter has the whole time to live after its grant, and no more', () => {
    const cluster = new SmallCluster().lead(1);
    ask(cluster, 'KLOCK a first 60000');
    const outcome = openAt(cluster, 2).client.say(`${beating} WAIT 60000`);
    cluster.run(3 * ttlMs);
    ask(cluster, 'KUNLOCK a first');
    cluster.run(ttlMs);
    expect([plainReply(outcome), ask(cluster, 'GET a')]).toEqual([2, 'me']);
    cluster.run(3 * tickMs);
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('a heartbeat that waits in the socket while the node is paused counts', () => {
    const cluster = new SmallCluster().lead(1);
    const { client, beat } = openAt(cluster, 1);
    askAs(cluster, client, beating);
    cluster.run(ttlMs - tickMs);
    cluster.timeMs += ttlMs / 3;
    cluster.tick();
    beat();
    cluster.run(ttlMs);
    expect([client.isOpen, ask(cluster, 'GET a')]).toEqual([true, 'me']);
  });

  test('the longest time to live of a connection applies, and none after the release', () => {
    const cluster = new SmallCluster().lead(1);
    const { client } = openAt(cluster, 1);
    askAs(cluster, client, beating);
    askAs(cluster, client, `KLOCK b me ${2 * ttlMs} SESSION HEARTBEAT`);
    askAs(cluster, client, `KLOCK c me ${ttlMs} SESSION`);
    cluster.run(2 * ttlMs - 2 * tickMs);
    expect(['KUNLOCK a me', 'KUNLOCK b me'].map((l) => askAs(cluster, client, l))).toEqual([1, 1]);
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'GET c')).toBe('me');
  });

  test.each([1, 2])('the lock outlives a broken connection to node %i until it expires', (id) => {
    const cluster = new SmallCluster().lead(1);
    const { client } = openAt(cluster, id);
    askAs(cluster, client, beating);
    client.close();
    cluster.run(ttlMs - 2 * tickMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    cluster.run(4 * tickMs);
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test.each(['', ' WAIT 60000'])('a grant whose token was never sent is released%s', (wait) => {
    const cluster = new SmallCluster().lead(1);
    const { client } = openAt(cluster, 2);
    client.say(beating + wait);
    cluster.node(2).endTurn();
    client.close();
    cluster.settle();
    expect(ask(cluster, 'KLOCK a next 60000')).toBe(2);
  });

  test.each(['', ' WAIT 60000'])('an unanswered repetition releases nothing%s', (wait) => {
    const cluster = new SmallCluster().lead(1);
    const { client } = openAt(cluster, 2);
    askAs(cluster, client, beating);
    client.say(beating + wait);
    cluster.node(2).endTurn();
    client.close();
    cluster.run(ttlMs - 2 * tickMs);
    expect(ask(cluster, 'GET a')).toBe('me');
  });

  test('the option needs SESSION', () => {
    const cluster = new SmallCluster().lead(1);
    expect(ask(cluster, 'KLOCK a me 3000 HEARTBEAT')).toBe('ERR HEARTBEAT needs SESSION');
  });
});
