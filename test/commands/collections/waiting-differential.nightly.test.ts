import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { ByteString } from '../../../src/base/byte-string.ts';
import { Connection } from '../../harness/connection.ts';
import { eventually } from '../../harness/eventually.ts';
import { replyEnd } from '../../harness/replies.ts';
import { lacks } from '../../harness/requirements.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';
import { requestOf } from '../request-script.ts';

/**
 * Each step names a client and its requests, which it sends at once, separated by `|`. The next
 * step follows when every client has all its replies or is blocked. `<a>` is the id of client a.
 *
 * `blocked?` records the blocked clients, and `a: done` waits until client a has all its replies.
 */
const cases: Readonly<Record<string, readonly string[]>> = {
  'BLPOP and BRPOP of a list with elements': [
    ...['a: RPUSH q 1 2 3 | BLPOP q 0 | BRPOP q 0 | BLPOP missing q 1 | EXISTS q'],
    ...['a: done', 'a: RPUSH q x | RPUSH p y | BLPOP p q 0 | BRPOP p q 0', 'a: done'],
  ],
  'invalid arguments': [
    ...['a: BLPOP | BLPOP q | BRPOP q | BLPOP q x | BLPOP q "" | BLPOP q " 1" | BLPOP q nan'],
    ...['a: BLPOP q -1 | BRPOP q -0.5 | BLPOP q -inf | SET s x | BLPOP s x', 'a: done'],
  ],
  'the first list that is not empty, or an error for another type': [
    ...[
      'a: SET s x | BLPOP s 0 | BRPOP missing s 0 | BLPOP s q 0 | RPUSH q x | BLPOP q s 0',
      'a: done',
    ],
  ],
  'one element for each client, in order': [
    ...['a: BLPOP q 0', 'b: BRPOP q 0', 'c: BLPOP q 0', 'blocked?', 'd: RPUSH q 1', 'blocked?'],
    ...['d: LPUSH q 2 3 4', 'blocked?', 'd: LRANGE q 0 -1'],
  ],
  'several keys': [
    ...['a: BLPOP p q 0', 'b: BLPOP q r 0', 'd: RPUSH r 1', 'blocked?', 'd: RPUSH q 2', 'blocked?'],
    ...['a: BLPOP q q 0', 'd: RPUSH q 3 4', 'd: LRANGE q 0 -1'],
  ],
  timeouts: ['a: BLPOP q 0.01 | BRPOP p q 0.001 | PING', 'a: done', 'd: RPUSH q x | LLEN q'],
  'requests after a blocked one': [
    ...['a: PING 1 | BLPOP q 0 | RPUSH r 1 | BLPOP r q 0 | BLPOP q 0 | PING 2', 'd: EXISTS r'],
    ...['blocked?', 'd: RPUSH q x', 'blocked?', 'd: RPUSH q y', 'blocked?'],
  ],
  'a transaction does not wait': [
    ...['a: MULTI | BLPOP q 0 | RPUSH q x | BRPOP q 0 | BLPOP q x | EXEC', 'blocked?'],
  ],
  'a transaction wakes a client only at its end': [
    ...['a: BLPOP q 0', 'd: MULTI | RPUSH q x | LPOP q | EXEC', 'blocked?'],
    ...['d: MULTI | RPUSH q x | LPUSH q y | EXEC', 'blocked?', 'd: LRANGE q 0 -1'],
  ],
  'scripts do not wait, but wake clients': [
    ...["a: EVAL \"return redis.call('blmpop', 0, 1, KEYS[1], 'left')\" 1 q", 'a: BLPOP q 0'],
    ...["d: EVAL \"redis.call('rpush', KEYS[1], 1, 2); return redis.call('llen', KEYS[1])\" 1 q"],
    ...['blocked?', 'd: LLEN q'],
  ],
  'a key that gets a value of another type': [
    ...['a: BLPOP q 0', 'd: SET q x', 'blocked?', 'd: DEL q | SADD q x', 'blocked?', 'd: DEL q'],
    ...['d: RPUSH q y', 'blocked?', 'a: BLPOP p q 0', 'd: SET p x', 'd: RPUSH q y', 'blocked?'],
  ],
  'a renamed list': ['a: BLPOP q 0', 'd: RPUSH p x | RENAME p q', 'blocked?', 'd: EXISTS p q'],
  'another database': [
    ...['a: SELECT 1 | BLPOP q 0', 'd: RPUSH q x', 'blocked?', 'd: SELECT 1 | RPUSH q y'],
    ...['blocked?', 'd: FLUSHALL'],
  ],
  'a watched list that a waiting client empties': [
    ...['a: BLPOP q 0', 'b: WATCH q', 'd: RPUSH q x', 'b: MULTI | PING | EXEC'],
  ],
  'pops of a sorted set with members': [
    'a: ZADD z 1 a 2 b 3 c 4 d 5 e | BZPOPMIN z 0 | BZPOPMAX y z 0 | BZMPOP 0 2 y z MAX',
    'a: SET s x | BZPOPMIN s z 0 | BZMPOP 0 2 s z MIN | BZMPOP 0 2 z s MIN COUNT 9 | EXISTS z',
    'a: done',
  ],
  'members of a sorted set for each client, in order': [
    ...['a: BZPOPMAX y z 0', 'b: BZMPOP 0 2 y z MIN COUNT 2', 'c: BZPOPMIN z 0', 'blocked?'],
    ...['d: ZADD z 1 a 2 b 3 c', 'blocked?', 'd: ZINCRBY z 1.5 x', 'blocked?', 'd: EXISTS z'],
  ],
  'timeouts for sorted sets': [
    ...['a: BZPOPMIN z 0.01 | BZPOPMAX y z 0.001 | BZMPOP 0.01 1 z MIN', 'a: done'],
    ...[
      'a: MULTI | BZPOPMIN z 0 | BZMPOP 0 1 z MAX | ZADD z 1 a | BZPOPMAX z 0 | EXEC',
      'blocked?',
    ],
    ...['a: BZMPOP 0 1 z MIN', 'd: CLIENT UNBLOCK <a>', 'blocked?'],
  ],
  'a stored sorted set wakes clients': [
    ...['a: BZPOPMIN z 0', 'd: SADD s m | ZUNIONSTORE z 1 s', 'blocked?', 'a: BZMPOP 0 1 z MAX'],
    ...['d: ZADD y 1 a 2 b | ZRANGESTORE z y 0 -1', 'blocked?', 'd: ZCARD z'],
  ],
  'clients that wait for a list and for a sorted set in one key': [
    ...['a: BLPOP k 0', 'b: BZPOPMIN j k 0', 'c: BZMPOP 0 2 j k MIN', 'd: SET j x'],
    ...['d: ZADD k 1 a 2 b', 'blocked?', 'b: BZPOPMAX k 0', 'd: RPUSH k x', 'blocked?'],
  ],
  'CLIENT UNBLOCK': [
    ...['a: BLPOP q 0 | PING', 'b: BRPOP q 0 | PING', 'c: BLPOP q 0 | PING', 'blocked?'],
    ...['d: CLIENT UNBLOCK <a>', 'blocked?', 'd: CLIENT UNBLOCK <b> error', 'blocked?'],
    ...['d: CLIENT UNBLOCK <c> TIMEOUT | CLIENT UNBLOCK <c> | RPUSH q x | LLEN q', 'blocked?'],
  ],
  'CLIENT UNBLOCK with invalid arguments': [
    ...['a: CLIENT UNBLOCK | CLIENT UNBLOCK x | CLIENT UNBLOCK 1 maybe | CLIENT UNBLOCK x maybe'],
    ...['a: CLIENT UNBLOCK 999999 | CLIENT UNBLOCK <a> | CLIENT UNBLOCK 1 error x'],
    ...['a: CLIENT UNBLOCK 0 | CLIENT UNBLOCK -1 | CLIENT UNBLOCK 9223372036854775808'],
  ],
  'CLIENT KILL of a blocked client': [
    ...['a: BLPOP q 0', 'b: BLPOP q 0', 'd: CLIENT KILL ID <a>', 'blocked?', 'd: RPUSH q x y'],
    ...['blocked?', 'd: LRANGE q 0 -1'],
  ],
  'blocking moves and pops of lists with elements': [
    'a: RPUSH q 1 2 3 4 5 | BLMOVE q p LEFT RIGHT 0 | BRPOPLPUSH q p 0 | BLMOVE q q left right 1',
    'a: BLMPOP 0 2 missing q RIGHT | BLMPOP 0 2 q p LEFT COUNT 9 | LRANGE p 0 -1 | EXISTS q',
    'a: done',
  ],
  'timeouts of moves and multi-pops': [
    'a: BLMOVE q p LEFT LEFT 0.01 | BRPOPLPUSH q p 0.001 | BLMPOP 0.01 2 p q LEFT',
    'a: done',
    'a: MULTI | BLMOVE q p LEFT LEFT 0 | BRPOPLPUSH q p 0 | BLMPOP 0 1 q LEFT | EXEC',
    ...['a: BLMOVE q p LEFT LEFT 0', 'b: BRPOPLPUSH q p 0', 'c: BLMPOP 0 1 q LEFT', 'blocked?'],
    'd: CLIENT UNBLOCK <a> | CLIENT UNBLOCK <b> ERROR | CLIENT UNBLOCK <c>',
  ],
  'a chain of moves': [
    ...['c: BLPOP s 0', 'b: BRPOPLPUSH r s 0', 'a: BLMOVE q r LEFT RIGHT 0', 'd: RPUSH q x y'],
    // On a busy machine, the chain continues in the next turn, after the first replies.
    ...['b: done', 'c: done', 'blocked?', 'd: EXISTS r s | LRANGE q 0 -1'],
  ],
  'a circle of moves': [
    ...['a: BRPOPLPUSH p q 0', 'b: BRPOPLPUSH q p 0', 'c: BRPOPLPUSH p p 0', 'd: RPUSH p x'],
    ...['b: done', 'c: done', 'blocked?', 'd: LRANGE p 0 -1 | EXISTS q'],
  ],
  'a move waits only for its source': [
    ...['a: BLMOVE q p LEFT LEFT 0', 'b: BLMOVE p r LEFT LEFT 0', 'd: RPUSH p x y', 'blocked?'],
    ...['d: SET q x', 'blocked?', 'd: DEL q | RPUSH q z', 'blocked?', 'd: LRANGE p 0 -1'],
  ],
  'a destination of another type': [
    ...['a: BRPOPLPUSH q s 0', 'b: BRPOPLPUSH q p 0', 'd: SET s x', 'blocked?', 'd: RPUSH q 1'],
    ...['blocked?', 'd: LRANGE p 0 -1 | EXISTS q', 'a: BLMOVE s q LEFT LEFT 0', 'a: done'],
  ],
  'different commands for one list, in order': [
    ...['a: BLMPOP 0 2 p q RIGHT COUNT 2', 'b: BLMOVE q r LEFT LEFT 0', 'c: BLMPOP 0 1 q LEFT'],
    ...['d: SET p x', 'd: RPUSH q 1 2 3', 'blocked?', 'd: RPUSH q 4 5', 'd: LRANGE q 0 -1'],
  ],
  'two lists that get elements at once': [
    ...['a: BLPOP p 0', 'b: BLPOP p q 0', 'd: MULTI | RPUSH q x | RPUSH p y | EXEC', 'blocked?'],
  ],
  'a watched destination': [
    ...['a: BRPOPLPUSH q p 0', 'b: WATCH p', 'd: RPUSH q x', 'b: MULTI | PING | EXEC'],
  ],
};

/** A client connection that records everything it receives. */
class Client {
  readonly #socket: Socket;
  #isClosed = false;
  #received: ByteString = '';
  #replyCount = 0;
  #parsedLength = 0;
  #requestCount = 0;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.setEncoding('latin1');
    socket.on('data', (chunk: string) => this.#take(chunk));
    socket.on('close', () => {
      this.#isClosed = true;
    });
  }

  static async open(port: number): Promise<Client> {
    const socket = connect({ host: '127.0.0.1', port });
    await once(socket, 'connect');
    return new Client(socket);
  }

  get transcript(): string {
    return this.#received + (this.#isClosed ? '<closed>' : '');
  }

  get hasAllReplies(): boolean {
    return this.#isClosed || this.#replyCount === this.#requestCount;
  }

  send(lines: readonly string[]): void {
    this.#requestCount += lines.length;
    this.#socket.write(lines.map(requestOf).join(''), 'latin1');
  }

  close(): void {
    this.#socket.destroy();
  }

  #take(chunk: string): void {
    this.#received += chunk;
    for (;;) {
      const end = replyEnd(this.#received, this.#parsedLength);
      if (end === undefined) return;
      this.#parsedLength = end;
      this.#replyCount += 1;
    }
  }
}

const settledMsMax = 10_000;

/** Runs the steps and returns everything that the clients received, and the blocked clients. */
async function play(port: number, protocol: 2 | 3, steps: readonly string[]): Promise<string> {
  const control = await Connection.open(port);
  await control.sendRaw('FLUSHALL');
  const clients = new Map<string, Client>();
  const ids = new Map<string, string>();
  const observed: string[] = [];

  const clientLines = async (): Promise<readonly string[]> =>
    (await control.sendRaw('CLIENT', 'LIST')).split('\n').filter((line) => / name=\w/.test(line));
  const blockedLines = async (): Promise<readonly string[]> =>
    (await clientLines()).filter((line) => / flags=\w*b/.test(line));
  const open = async (name: string): Promise<Client> => {
    const client = await Client.open(port);
    clients.set(name, client);
    client.send([`HELLO ${protocol} SETNAME ${name}`]);
    await eventually('HELLO returns', settledMsMax, () => client.hasAllReplies || undefined);
    const line = (await clientLines()).find((each) => each.includes(` name=${name} `));
    ids.set(name, /id=(\d+)/.exec(line ?? '')?.[1] ?? '');
    return client;
  };
  const settle = async (): Promise<void> => {
    await eventually('all clients have their replies or are blocked', settledMsMax, async () => {
      // The replies come first. Otherwise, the list could be older than a request that ends a wait.
      const states = Array.from(clients, ([name, { hasAllReplies }]) => ({ name, hasAllReplies }));
      const blocked = (await blockedLines()).map((line) => / name=(\w+)/.exec(line)?.[1]);
      const isSettled = states.every((each) => each.hasAllReplies !== blocked.includes(each.name));
      return isSettled || undefined;
    });
  };

  for (const step of steps) {
    const [name = '', requests = ''] = step.split(': ');
    if (step === 'blocked?') {
      const lines = await blockedLines();
      const count = /blocked_clients:\d+/.exec(await control.sendRaw('INFO', 'clients'))?.[0];
      const shown = lines.map((line) => line.match(/ (name|flags|db|cmd)=\S*/g)?.join(''));
      observed.push([count, ...shown].join('\n'));
      continue;
    }
    const client = clients.get(name) ?? (await open(name));
    if (requests === 'done') {
      await eventually('all replies', settledMsMax, () => client.hasAllReplies || undefined);
      continue;
    }
    client.send(
      requests.split(' | ').map((line) => line.replace(/<(\w)>/, (_, id) => ids.get(id) ?? '')),
    );
    await settle();
  }
  for (const [name, client] of clients) {
    // Skip the reply to HELLO, which contains the version.
    const [, ...rest] = client.transcript.split('modules\r\n*0\r\n');
    observed.push(`${name} received:\n${rest.join('')}`);
    client.close();
  }
  control.close();
  return observed.join('\n\n');
}

describe.skipIf(lacks('redis-7.0'))('waiting compared with redis-server 7.0', () => {
  let fencepost: ServerProcess;
  let redis: ServerProcess;

  beforeAll(async () => {
    [fencepost, redis] = await Promise.all([startServer(), startServer({ kind: 'redis' })]);
  });

  afterAll(async () => {
    await Promise.all([fencepost?.stop(), redis?.stop()]);
  });

  for (const protocol of [2, 3] as const) {
    test.for(Object.entries(cases))(`%s, in RESP${protocol}`, async ([, steps]) => {
      const theirs = await play(redis.port, protocol, steps);
      expect(await play(fencepost.port, protocol, steps)).toBe(theirs);
    });
  }
});
