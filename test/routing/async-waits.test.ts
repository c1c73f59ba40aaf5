import { pino } from 'pino';
import { describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { NOT_REPORTED } from '../../src/commands/connection/work.ts';
import { followUsers, UsersFileWatch } from '../../src/server/users.ts';
import type { Client } from '../harness/small-client.ts';
import {
  openSingle,
  SmallCluster,
  type SmallClusterOptions,
  tickMs,
} from '../harness/small-cluster.ts';
import { stateOf, take, talk, waitFor } from './wire.ts';

const groupWait = 'KMLOCK 2 a b x 60000 WAIT 60000 ASYNC 7';

describe.each([
  ['on the leader', 1],
  ['through a follower', 2],
])('a wait with ASYNC %s', (_, nodeId) => {
  /** Node 1 leads, and `holder` has the lock `a` as `me`, with token 1. */
  function start(options?: SmallClusterOptions) {
    const cluster = new SmallCluster(options).lead(1);
    const holder = cluster.node(1).open();
    talk(holder, 'KLOCK a me 60000');
    return { cluster, holder, client: cluster.node(nodeId).open() };
  }

  /** The same, and `client` waits for `a` as `x`, with id 7. */
  function startWaiting(options?: SmallClusterOptions) {
    const parts = start(options);
    expect(talk(parts.client, waitFor('a', 'x', 7))).toBe('+QUEUED');
    return parts;
  }

  /** Returns the reply to a KPOLL that the next command ends. */
  function pollNow(client: Client): string {
    return talk(client, 'KPOLL', 'PING').replace(/ \+PONG$/, '');
  }

  describe('replies', () => {
    test('with the token of a free lock, and has no other result', () => {
      const { client } = start();
      expect(talk(client, waitFor('b', 'x', 7))).toBe(':2');
      expect(pollNow(client)).toBe('*0');
    });

    test('with QUEUED, counts as a waiter, and lets later commands pass', () => {
      const { cluster, client } = start();
      const replies = talk(client, waitFor('a', 'x', 7), 'KLOCK b x 60000', 'PING');
      expect(replies).toBe('+QUEUED :2 +PONG');
      expect(stateOf(cluster, 'a')).toBe('me +1');
    });

    test('with nil instead of QUEUED if its time is 0', () => {
      const { cluster, client } = start();
      const lines = ['KLOCK a x 1000 WAIT 0 ASYNC 1', 'KMLOCK 2 a b x 1000 WAIT 0 ASYNC 2'];
      expect(talk(client, ...lines, 'KLOCK b x 1000 WAIT 0 ASYNC 3')).toBe('$-1 *-1 :2');
      expect(stateOf(cluster, 'a')).toBe('me +0');
    });

    test('after the earlier commands of its pipeline have run, and before the later ones', () => {
      const { client } = start();
      expect(talk(client, waitFor('a', 'me', 6), 'GET a')).toBe(':1 $2 me');
      expect(talk(client, 'KUNLOCK a me', waitFor('a', 'x', 7), 'GET a')).toBe(':1 :2 $1 x');
      expect(talk(client, 'KUNLOCK a x', 'GET a')).toBe(':1 $-1');
    });

    test('only after a blocking wait that precedes it', () => {
      const { holder, client } = start();
      expect(talk(client, 'KLOCK a x 60000 WAIT 60000', waitFor('a', 'y', 7))).toBe('');
      talk(holder, 'KUNLOCK a me');
      expect(take(client)).toBe(':2 +QUEUED');
    });

    test('with the error of its command', () => {
      const { client } = start();
      expect(talk(client, 'KLOCK b x 0 WAIT 100 ASYNC 1')).toMatch(/^-ERR invalid expire time/);
      expect(pollNow(client)).toBe('*0');
    });

    test('with an error if the connection already waits with that key and owner', () => {
      const { cluster, holder, client } = startWaiting();
      const refusal = '-ERR this connection already waits for the lock with this owner';
      expect(talk(client, waitFor('a', 'x', 8), groupWait)).toBe(`${refusal} ${refusal}`);
      expect(stateOf(cluster, 'a')).toBe('me +1');
      expect(talk(client, 'KUNLOCK a x', waitFor('a', 'x', 9))).toBe(':0 +QUEUED');
      talk(holder, 'KUNLOCK a me');
      expect(pollNow(client)).toBe('*2 *2 :7 $-1 *2 :9 :2');
    });

    test.each([
      ['KLOCK a x 1000 ASYNC 1', 'ASYNC needs WAIT'],
      ['KLOCK a x 1000 WAIT 5 ASYNC', 'syntax error'],
      ['KLOCK a x 1000 WAIT 5 ASYNC one', 'value is not an integer'],
      ['KLOCK a x 1000 WAIT 5 ASYNC 1 ASYNC 2', 'syntax error'],
      ['KLOCK a x 1000 WAIT 5 ASYNC 1 SESSION', "ASYNC can't be combined with SESSION or GET"],
      ['KLOCK a x 1000 GET WAIT 5 ASYNC 1', "ASYNC can't be combined with SESSION or GET"],
      ['KLOCK a  1000 WAIT 5 ASYNC 1', 'the owner is empty'],
      ['KMLOCK 1 a x 1000 ASYNC 1', 'ASYNC needs WAIT'],
      ['KMLOCK 1 a x 1000 WAIT 5 ASYNC 1 SHARED', 'syntax error'],
      ['KMLOCK 1 a x 1000 WAIT 5 LIMIT 2', 'syntax error'],
      ['KPOLL 1', 'wrong number of arguments'],
    ])('to %s with an error', (line, text) => {
      const { cluster, client } = start();
      expect(talk(client, line)).toContain(`-ERR ${text}`);
      expect(stateOf(cluster, 'a')).toBe('me +0');
    });

    test('with an error in a transaction or a script', () => {
      const { cluster, client } = start();
      const refusal = "ERR ASYNC can't be used in a script or transaction";
      const lines = [waitFor('b', 'x', 7), 'KMLOCK 1 b x 1000 WAIT 5 ASYNC 8'];
      expect(talk(client, 'MULTI', ...lines, 'EXEC')).toContain(`*2 -${refusal} -${refusal}`);
      expect(talk(client, 'MULTI', 'KPOLL', 'EXEC')).toMatch(/^\+OK -ERR .* -EXECABORT/);
      for (const line of lines) {
        client.ask('EVAL', 'return redis.pcall(unpack(ARGV))', '1', 'b', ...line.split(' '));
        expect(take(client)).toContain(refusal);
      }
      expect(talk(client, "EVAL return(redis.pcall('KPOLL')) 0")).toMatch(/^-ERR .*not allowed/);
      expect(stateOf(cluster, 'b')).toBe('free');
    });
  });

  describe('gives its result to KPOLL', () => {
    test('as soon as it ends, and only once', () => {
      const { holder, client } = startWaiting();
      expect(talk(client, 'KPOLL')).toBe('');
      talk(holder, 'KUNLOCK a me');
      expect(take(client)).toBe('*1 *2 :7 :2');
      expect(pollNow(client)).toBe('*0');
    });

    test('at once if it has ended before', () => {
      const { holder, client } = startWaiting();
      talk(holder, 'KUNLOCK a me');
      expect(take(client)).toBe('');
      expect(talk(client, 'KPOLL')).toBe('*1 *2 :7 :2');
    });

    test('which replies without it after a second', () => {
      const { cluster, client } = startWaiting();
      client.say('KPOLL');
      cluster.run(limits.heldReplyMs - tickMs);
      expect(take(client)).toBe('');
      cluster.run(tickMs);
      expect(take(client)).toBe('*0');
    });

    test.each([
      ['another KPOLL', ['KPOLL'], /^\*0$/],
      ['an unknown command', ['NONSENSE'], /^\*0 -ERR unknown command/],
      ['an oversized command', ['GET', 'k'.repeat(limits.argumentBytesMax + 1)], /^\*0 -ERR/],
    ])('which replies without it when %s arrives', (_name, args, replies) => {
      const { client } = startWaiting();
      talk(client, 'KPOLL');
      client.ask(...args);
      expect(take(client)).toMatch(replies);
    });

    test('only on its own connection', () => {
      const { cluster, holder } = startWaiting();
      talk(holder, 'KUNLOCK a me');
      expect(pollNow(cluster.node(nodeId).open())).toBe('*0');
    });

    test.each([
      [2, '*2 *2 :7 $-1 *2 :-8 *-1'],
      [3, '*2 *2 :7 _ *2 :-8 _'],
    ])('as nil in RESP%i when its time is over, and never gets the lock', (protocol, results) => {
      const { cluster, holder, client } = start();
      talk(client, `HELLO ${protocol}`);
      talk(client, 'KLOCK a x 1000 WAIT 500 ASYNC 7', 'KMLOCK 2 a b y 1000 ASYNC -8 WAIT 500');
      cluster.run(500);
      expect(pollNow(client)).toBe('*0');
      cluster.run(2 * tickMs);
      expect(pollNow(client)).toBe(results);
      talk(holder, 'KUNLOCK a me');
      expect(stateOf(cluster, 'a')).toBe('free');
    });

    test('with all tokens of KMLOCK', () => {
      const { cluster, holder, client } = start();
      expect(talk(client, groupWait, 'KPOLL')).toBe('+QUEUED');
      expect(stateOf(cluster, 'b')).toBe('free');
      talk(holder, 'KUNLOCK a me');
      expect(take(client)).toBe('*1 *2 :7 *2 :2 :3');
    });

    test.each([
      ['SHARED', '*3 *2 :1 :2 *2 :2 :2 *2 :3 :2'],
      ['LIMIT 2', '*2 *2 :1 :2 *2 :2 :3'],
    ])('together with the others that get a lock with %s', (mode, results) => {
      const { holder, client } = start();
      talk(client, ...[1, 2, 3].map((id) => `${waitFor('a', `x${id}`, id)} ${mode}`));
      talk(holder, 'KUNLOCK a me');
      expect(talk(client, 'KPOLL')).toBe(results);
    });

    test('as an error if no leader answers in its time', () => {
      const { cluster, client } = start();
      talk(client, 'KLOCK a x 1000 WAIT 500 ASYNC 7');
      cluster.isolate(nodeId);
      cluster.run(limits.leaderWaitMs + 1_000);
      expect(pollNow(client)).toMatch(/^\*1 \*2 :7 -(UNCERTAIN|CLUSTERDOWN) /);
    });
  });

  describe('keeps its place', () => {
    test.each([
      ['without faults', () => undefined],
      ['when leadership moves', (cluster: SmallCluster) => cluster.lead(2).lead(3)],
      ['when the leader dies', (cluster: SmallCluster) => cluster.lead(5).kill(5)],
    ])('among blocking waiters of other nodes %s', (_name, disturb) => {
      const { cluster, holder, client } = start({ nodeCount: 5 });
      const [first, second] = [cluster.node(3).open(), cluster.node(4).open()];
      talk(client, waitFor('a', 'b', 1));
      talk(first, 'KLOCK a c 60000 WAIT 60000');
      talk(client, waitFor('a', 'd', 2), waitFor('a', 'e', 3));
      talk(second, 'KLOCK a f 60000 WAIT 60000');
      disturb(cluster);
      cluster.run(2_000);
      for (const [at, owner] of ['me', 'b', 'c', 'd', 'e'].entries()) {
        expect(stateOf(cluster, 'a')).toBe(`${owner} +${5 - at}`);
        talk(holder, `KUNLOCK a ${owner}`);
      }
      expect([take(first), take(second)]).toEqual([':3', ':6']);
      expect(pollNow(client)).toBe('*3 *2 :1 :2 *2 :2 :4 *2 :3 :5');
    });

    test('ahead of a later wait of its pipeline, if the lock is released in between', () => {
      const { cluster, client } = start();
      const replies = talk(client, waitFor('a', 'x', 7), 'KUNLOCK a me', waitFor('a', 'y', 8));
      expect(replies).toMatch(/^(\+QUEUED|:2) :1 \+QUEUED$/);
      expect(stateOf(cluster, 'a')).toBe('x +1');
    });

    test('only if it must, so not behind a wait that was cancelled', () => {
      const { cluster, client } = start();
      talk(client, waitFor('b', 'x', 1), 'KUNLOCK b x', waitFor('b', 'y', 2), 'KLOCK b z 60000');
      expect(stateOf(cluster, 'b')).toBe('y +0');
    });

    test('only if it must, so a free permit is taken before the next command runs', () => {
      const { client } = start();
      const waits = [1, 2].map((id) => `${waitFor('b', `x${id}`, id)} LIMIT 2`);
      const replies = `${talk(client, ...waits, 'KEXTEND b x2 60000')} ${pollNow(client)}`;
      expect(replies).toBe(':2 :3 :3 *0');
    });

    test('in its database, whichever the connection selects later', () => {
      const { holder, client } = startWaiting();
      expect(talk(client, 'SELECT 1', 'KLOCK a other 60000')).toBe('+OK :2');
      expect(talk(client, waitFor('a', 'x', 8), 'KUNLOCK a x')).toMatch(/^(\+QUEUED|\$-1) :0$/);
      pollNow(client);
      talk(holder, 'KUNLOCK a me');
      expect(pollNow(client)).toBe('*1 *2 :7 :3');
    });

    test.each([
      ['another owner', ['KUNLOCK a y']],
      ['another key', ['KUNLOCK b x', 'KMUNLOCK 2 b c x']],
      ['invalid arguments', ['KUNLOCK a x NOW', 'KMUNLOCK 2 a x']],
      ['MULTI', ['MULTI', 'KUNLOCK a x', 'EXEC']],
      ['EVAL', ["EVAL return(redis.call('KUNLOCK','a','x')) 1 a"]],
    ])('after a release with %s', (_name, lines) => {
      const { cluster, client } = startWaiting();
      talk(client, ...lines);
      expect(stateOf(cluster, 'a')).toBe('me +1');
    });
  });

  describe('is cancelled by a release', () => {
    test.each(['KUNLOCK a x', 'KUNLOCK a x EPHEMERAL', 'KMUNLOCK 2 b a x'])('%s', (release) => {
      const { cluster, holder, client } = startWaiting();
      expect(talk(client, 'KPOLL', release, 'KPOLL')).toBe('*0 :0 *1 *2 :7 $-1');
      expect(stateOf(cluster, 'a')).toBe('me +0');
      talk(holder, 'KUNLOCK a me');
      expect(stateOf(cluster, 'a')).toBe('free');
      expect(pollNow(client)).toBe('*0');
    });

    test.each(['a', 'b'])('in its own pipeline, for the lock %s', (key) => {
      const { cluster, holder, client } = start();
      const replies = talk(client, waitFor(key, 'x', 7), `KUNLOCK ${key} x`, 'KPOLL', 'PING');
      expect(replies).toMatch(/^(\+QUEUED :0 \*1 \*2 :7 \$-1|\$-1 :0 \*0|:2 :1 \*0) \+PONG$/);
      talk(holder, 'KUNLOCK a me');
      expect(stateOf(cluster, key)).toBe('free');
    });

    test('after its grant, which then passes to the next waiter', () => {
      const { cluster, holder, client } = startWaiting();
      talk(client, waitFor('a', 'y', 8));
      talk(holder, 'KUNLOCK a me');
      expect(talk(client, 'KUNLOCK a x')).toBe(':0');
      expect(pollNow(client)).toBe('*2 *2 :7 $-1 *2 :8 :3');
      expect(stateOf(cluster, 'a')).toBe('y +0');
    });

    test('while its grant is in flight', () => {
      const { cluster, holder, client } = startWaiting();
      holder.say('KUNLOCK a me');
      cluster.node(1).endTurn();
      expect(talk(client, 'KUNLOCK a x', 'GET a', 'KPOLL')).toBe(':0 $-1 *1 *2 :7 $-1');
    });

    test('after any number of packets between its command and its grant', () => {
      for (let count = 0; count < 16; count += 1) {
        const { cluster, holder, client } = start();
        client.say(waitFor('a', 'x', 7));
        for (let at = 0; at < count; at += 1) {
          if (at === 6) holder.say('KUNLOCK a me');
          for (const node of cluster.nodes) node.endTurn();
          for (const id of [2, 3]) {
            if (at % 2 === 0) cluster.deliver(id, 1);
            else cluster.deliver(1, id);
          }
        }
        const replies = talk(client, 'KUNLOCK a x', 'KPOLL', 'PING');
        expect(replies).toMatch(/^(\+QUEUED :0 \*1 \*2 :7 \$-1|\$-1 :0 \*0|:2 :1 \*0) \+PONG$/);
        talk(holder, 'KUNLOCK a me');
        expect(stateOf(cluster, 'a')).toBe('free');
      }
    });

    test('of one lock of its KMLOCK, and then holds none of them', () => {
      const { cluster, holder, client } = start();
      talk(client, groupWait);
      talk(holder, 'KUNLOCK a me');
      expect(talk(client, 'KUNLOCK b x', 'KPOLL')).toBe(':0 *1 *2 :7 *-1');
      expect([stateOf(cluster, 'a'), stateOf(cluster, 'b')]).toEqual(['free', 'free']);
    });

    test('of one lock of its KMLOCK, also after an uncertain result', () => {
      const { cluster, holder, client } = start();
      talk(client, 'KMLOCK 2 a b x 60000 WAIT 500 ASYNC 7');
      holder.say('KUNLOCK a me');
      cluster.node(1).endTurn();
      cluster.deliver(1, 3);
      cluster.isolate(nodeId);
      for (const _ of [1, 2]) {
        cluster.run(limits.leaderWaitMs);
        talk(client, 'PING');
      }
      cluster.heal();
      cluster.run(1_000);
      expect(stateOf(cluster, 'a')).toBe('x +0');
      talk(client, 'KUNLOCK b x');
      expect(pollNow(client)).toBe('*1 *2 :7 *-1');
      expect([stateOf(cluster, 'a'), stateOf(cluster, 'b')]).toEqual(['free', 'free']);
    });

    test('while the leader changes', () => {
      const { cluster, holder, client } = startWaiting();
      cluster.lead(3).isolate(3);
      client.say('KUNLOCK a x');
      cluster.run(3_000).heal();
      cluster.run(1_000);
      expect(take(client)).toBe(':0');
      talk(holder, 'KUNLOCK a me');
      expect(stateOf(cluster, 'a')).toBe('free');
    });

    test('whose connection closes before it can run, even if the keys are long', () => {
      const { cluster, holder, client } = start();
      const keys = `3 a ${'b'.repeat(limits.keyBytesMax)} ${'c'.repeat(limits.keyBytesMax)}`;
      talk(client, `KMLOCK ${keys} x 60000 WAIT 60000 ASYNC 7`);
      talk(holder, 'KUNLOCK a me');
      cluster.isolate(nodeId);
      cluster.run(2_000);
      client.say('KUNLOCK a x');
      client.close();
      cluster.heal();
      cluster.run(2_000);
      expect(stateOf(cluster, 'a')).toBe('free');
    });
  });

  describe.each([
    ['closes', (client: Client) => client.close()],
    ['is half-closed', (client: Client) => client.connection.endInput()],
    ['sends QUIT', (client: Client) => client.say('QUIT')],
    ['sends RESET', (client: Client) => client.say('RESET')],
    ['sends AUTH', (client: Client) => client.say('AUTH default any')],
  ])('whose connection %s', (_name, end) => {
    test('leaves the queue', () => {
      const { cluster, client } = startWaiting();
      talk(client, 'KPOLL');
      end(client);
      cluster.settle();
      expect(stateOf(cluster, 'a')).toBe('me +0');
    });

    test('releases a grant that KPOLL has not fetched', () => {
      const { cluster, holder, client } = startWaiting();
      talk(holder, 'KUNLOCK a me');
      end(client);
      cluster.settle();
      expect(stateOf(cluster, 'a')).toBe('free');
    });

    test('keeps the grants that were written', () => {
      const { cluster, holder, client } = startWaiting();
      talk(client, waitFor('b', 'x', 8), 'KPOLL');
      talk(holder, 'KUNLOCK a me');
      end(client);
      cluster.settle();
      expect([stateOf(cluster, 'a'), stateOf(cluster, 'b')]).toEqual(['x +0', 'x +0']);
    });
  });

  describe('whose reply is not written', () => {
    /** The grants of `a` and `b` are in replies that the node can't write. */
    function startDeaf() {
      const parts = startWaiting();
      const { holder, client } = parts;
      client.stopReading();
      holder.say('KUNLOCK a me');
      expect(talk(client, waitFor('b', 'x', 8), 'KPOLL')).toBe('+PONG');
      expect(['a', 'b'].map((key) => stateOf(parts.cluster, key))).toEqual(['x +0', 'x +0']);
      return parts;
    }

    test('releases its grant when the connection closes', () => {
      const { cluster, client } = startDeaf();
      client.close();
      cluster.settle();
      expect([stateOf(cluster, 'a'), stateOf(cluster, 'b')]).toEqual(['free', 'free']);
    });

    test('keeps its grant if the client reads after a half-close', () => {
      const { cluster, client } = startDeaf();
      client.connection.endInput();
      cluster.settle();
      client.read();
      expect(talk(client)).toMatch(/^:\d \*1 \*2 :7 :\d$/);
      expect([stateOf(cluster, 'a'), stateOf(cluster, 'b')]).toEqual(['x +0', 'x +0']);
    });

    test('releases a free lock if the connection closes at once', () => {
      const { cluster, client } = start();
      client.say(waitFor('b', 'x', 7));
      client.close();
      cluster.settle();
      expect(stateOf(cluster, 'b')).toBe('free');
    });

    test('releases a grant that hides behind an uncertain result', () => {
      const { cluster, client } = start();
      client.stopReading().say('KLOCK b x 60000 WAIT 500 ASYNC 7');
      for (const node of cluster.nodes) node.endTurn();
      cluster.deliver(2, 1);
      cluster.deliver(1, 3);
      cluster.isolate(nodeId);
      cluster.run(2 * limits.leaderWaitMs).heal();
      cluster.run(1_000);
      expect(stateOf(cluster, 'b')).toBe('x +0');
      client.close();
      cluster.settle();
      expect(stateOf(cluster, 'b')).toBe('free');
    });

    test('leaves no request behind if no leader has received it', () => {
      const { cluster, client } = start();
      cluster.isolate(nodeId);
      cluster.run(2_000);
      client.say(waitFor('b', 'x', 7));
      client.close();
      cluster.run(2 * limits.leaderWaitMs);
      expect(client.node.router.oldestQueuedMicros).toBeUndefined();
    });

    test('has nothing to release if it was cancelled behind an earlier wait', () => {
      const { cluster, client } = start();
      talk(client.stopReading(), waitFor('a', 'x', 7), waitFor('a', 'y', 8), 'KUNLOCK a y');
      client.close();
      cluster.settle();
      expect(stateOf(cluster, 'a')).toBe('me +0');
    });

    test('keeps a lease that its owner already had', () => {
      const { cluster, client } = start();
      talk(client.stopReading(), waitFor('a', 'me', 7));
      client.close();
      cluster.settle();
      expect(stateOf(cluster, 'a')).toBe('me +0');
    });
  });

  test('returns an error to the next login of its connection', () => {
    const { client } = startWaiting();
    expect(talk(client, 'RESET', 'KPOLL')).toMatch(
      /^\+RESET \*1 \*2 :7 -TRYAGAIN .* logged in again/,
    );
  });

  describe('gets an error instead of nil if the node closes its connection', () => {
    const closing = '-TRYAGAIN the connection is closing, so the wait has ended; wait on a new one';

    test('while KPOLL waits', () => {
      const { client } = startWaiting();
      talk(client, 'KPOLL');
      client.connection.closeAfterReply();
      expect(talk(client)).toBe(`*1 *2 :7 ${closing}`);
    });

    test('before it has joined the queue', () => {
      const { client } = start();
      client.say(waitFor('a', 'x', 7));
      client.connection.closeAfterReply();
      expect(talk(client)).toBe(nodeId === 1 ? '+QUEUED' : closing);
    });

    test('but not if it has timed out before', () => {
      const { cluster, client } = start();
      talk(client, 'KLOCK a x 60000 WAIT 100 ASYNC 7');
      cluster.run(300);
      expect(talk(client, 'RESET', 'KPOLL')).toBe('+RESET *1 *2 :7 $-1');
    });
  });

  describe('of the smallest user', () => {
    function startAsUser() {
      const parts = start();
      const rules = 'on >secret ~* +klock +kextend +kunlock +kget';
      expect(talk(parts.holder, `ACL SETUSER app ${rules}`)).toBe('+OK');
      parts.cluster.run(2 * tickMs);
      expect(talk(parts.client, 'AUTH app secret', waitFor('a', 'x', 7))).toBe('+OK +QUEUED');
      return parts;
    }

    test('gets its result without a permission for KPOLL', () => {
      const { holder, client } = startAsUser();
      talk(holder, 'KUNLOCK a me');
      expect(talk(client, 'KPOLL')).toBe('*1 *2 :7 :2');
    });

    test('continues after a wrong password, and after HELLO without one', () => {
      const { cluster, client } = startAsUser();
      talk(client, 'HELLO 3', 'AUTH app wrong');
      expect(stateOf(cluster, 'a')).toBe('me +1');
      client.close();
    });

    test('ends when the user is deleted', async () => {
      const { cluster, holder, client } = startAsUser();
      await followUsersOf(client);
      talk(client, 'KPOLL');
      talk(holder, 'ACL DELUSER app');
      cluster.run(2 * tickMs);
      expect([take(client), client.isOpen]).toEqual([
        expect.stringMatching(/^\*1 \*2 :7 -NOAUTH .* don't wait again/),
        false,
      ]);
      expect(stateOf(cluster, 'a')).toBe('me +0');
    });
  });
});

test('a node refuses new waits while too many ends of waits are unconfirmed', () => {
  const cluster = new SmallCluster().lead(1);
  const [holder, client] = [cluster.node(1).open(), cluster.node(2).open()];
  const { waitingCountMax } = limits;
  onTestFinished(() => void Object.assign(limits, { waitingCountMax }));
  Object.assign(limits, { waitingCountMax: 2 });
  talk(holder, 'KLOCK a me 60000');
  talk(client, waitFor('a', 'x', 1), waitFor('a', 'y', 2));
  cluster.isolate(2);
  client.close();
  cluster.run(2 * limits.leaderWaitMs);
  const { room } = client.node.router.waits;
  const seat = {
    work: { kind: 'command', args: [], caller: NOT_REPORTED, db: 0, requestId: '' },
    keyCount: 1,
  } as const;
  expect(room.findRefusal(seat)?.text).toMatch(/^ERR too many clients of this node are waiting/);
  cluster.heal();
  cluster.run(2_000);
  expect([room.findRefusal(seat), room.endCount]).toEqual([undefined, 0]);
});

test('KPOLL needs a login', () => {
  const client = openSingle();
  expect(talk(client, 'ACL SETUSER default >secret')).toBe('+OK');
  client.node.cluster.run(2 * tickMs);
  expect(talk(client, 'RESET', 'KPOLL')).toMatch(/^\+RESET -NOAUTH /);
});

/** Lets the client's node close the connections of revoked users, as a real server does. */
async function followUsersOf({ node }: Client): Promise<void> {
  const log = pino({ level: 'silent' });
  const watch = new UsersFileWatch(node.server.users, log);
  const following = followUsers(node, node.services, {
    loadsFile: false,
    watch,
    log,
    after: node.services.delay,
  });
  node.cluster.settle();
  await following;
}
