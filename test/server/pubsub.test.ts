import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { clientKill } from '../../src/commands/connection/client.ts';
import { requestOf } from '../harness/request.ts';
import { TestServer } from './test-server.ts';

const bulkOf = (text: string): string => `$${text.length}\r\n${text}\r\n`;
const confirmation = (verb: string, name: string | undefined, count: number, mark = '*'): string =>
  `${mark}3\r\n${bulkOf(verb)}${name === undefined ? null3(mark) : bulkOf(name)}:${count}\r\n`;
const null3 = (mark: string): string => (mark === '>' ? '_\r\n' : '$-1\r\n');
const messageOf = (parts: readonly string[], mark = '*'): string =>
  `${mark}${parts.length}\r\n${parts.map(bulkOf).join('')}`;

describe('a subscriber', () => {
  test('gets a confirmation for each subscription, with the total count', async () => {
    const client = new TestServer().connect();
    client.send(
      'SUBSCRIBE a b\r\nSUBSCRIBE a\r\nPSUBSCRIBE p*\r\nUNSUBSCRIBE\r\nPUNSUBSCRIBE\r\nPING\r\n',
    );
    const replies = [
      confirmation('subscribe', 'a', 1),
      confirmation('subscribe', 'b', 2),
      confirmation('subscribe', 'a', 2),
      confirmation('psubscribe', 'p*', 3),
      confirmation('unsubscribe', 'a', 2),
      confirmation('unsubscribe', 'b', 1),
      confirmation('punsubscribe', 'p*', 0),
      '+PONG\r\n',
    ].join('');
    expect(await client.read(replies)).toBe(replies);
  });

  test.each([
    ['UNSUBSCRIBE', confirmation('unsubscribe', undefined, 0)],
    ['PUNSUBSCRIBE', confirmation('punsubscribe', undefined, 0)],
    ['UNSUBSCRIBE x y', confirmation('unsubscribe', 'x', 0) + confirmation('unsubscribe', 'y', 0)],
    ['PUNSUBSCRIBE x', confirmation('punsubscribe', 'x', 0)],
    ['SUBSCRIBE', "-ERR wrong number of arguments for 'subscribe' command\r\n"],
  ])('gets a reply to %s even without subscriptions', async (line, reply) => {
    const client = new TestServer().connect();
    client.send(`${line}\r\n`);
    expect(await client.read(reply)).toBe(reply);
  });

  test('can only subscribe, unsubscribe, PING, QUIT and RESET in RESP2', async () => {
    const client = new TestServer().connect();
    const refusal = (name: string): string =>
      `-ERR Can't execute '${name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / ` +
      'PING / QUIT / RESET are allowed in this context\r\n';
    client.send(
      'SUBSCRIBE a\r\nGET a\r\nCLIENT ID\r\nMULTI\r\nPING\r\n' +
        'PING hi\r\nfoo\r\nGET\r\nRESET\r\nGET a\r\n',
    );
    const replies = [
      confirmation('subscribe', 'a', 1),
      refusal('get'),
      refusal('client|id'),
      refusal('multi'),
      '*2\r\n$4\r\npong\r\n$0\r\n\r\n',
      '*2\r\n$4\r\npong\r\n$2\r\nhi\r\n',
      "-ERR unknown command 'foo', with args beginning with: \r\n",
      "-ERR wrong number of arguments for 'get' command\r\n",
      '+RESET\r\n',
      '$-1\r\n',
    ].join('');
    expect(await client.read(replies)).toBe(replies);
  });

  test('can run all commands in RESP3, and gets messages as push data', async () => {
    const client = new TestServer().connect();
    await client.ask('HELLO 3');
    client.send('PSUBSCRIBE a* b*\r\nSUBSCRIBE abc\r\nPUBLISH abc m\r\n');
    const confirmations = [
      confirmation('psubscribe', 'a*', 1, '>'),
      confirmation('psubscribe', 'b*', 2, '>'),
      confirmation('subscribe', 'abc', 3, '>'),
    ].join('');
    expect(await client.read(confirmations)).toBe(confirmations);
    const rest = [
      ':2\r\n',
      messageOf(['message', 'abc', 'm'], '>'),
      messageOf(['pmessage', 'a*', 'abc', 'm'], '>'),
    ];
    const text = await client.read(rest.join(''));
    for (const part of rest) expect(text).toContain(part);
    expect(await client.ask('GET a')).toBe('_\r\n');
  });

  test('gets confirmations and messages even if CLIENT REPLY is off', async () => {
    const server = new TestServer();
    const client = server.connect();
    client.send('CLIENT REPLY off\r\nPING\r\nSUBSCRIBE a\r\nPING\r\n');
    const confirmed = confirmation('subscribe', 'a', 1);
    expect(await client.read(confirmed)).toBe(confirmed);
    server.subscriptions.deliver('a', 'm');
    const message = messageOf(['message', 'a', 'm']);
    expect(await client.read(message)).toBe(message);
  });

  test("can't exceed the maximum number of subscriptions", async () => {
    const client = new TestServer().connect();
    const names = Array.from({ length: limits.subscriptionCountMax - 1 }, (_, at) => `c${at}`);
    client.send(requestOf(['SUBSCRIBE', ...names]));
    const confirmed = names.map((name, at) => confirmation('subscribe', name, at + 1)).join('');
    expect(await client.read(confirmed)).toBe(confirmed);
    client.send('PSUBSCRIBE a b\r\n');
    const countMax = limits.subscriptionCountMax;
    const error = `-ERR a connection can have at most ${countMax} subscriptions\r\n`;
    expect(await client.read(error)).toBe(error);
  });

  test("can't exceed the maximum size of all subscriptions", async () => {
    const client = new TestServer().connect();
    const bytesMax = limits.subscriptionBytesMax;
    const tooMany = `ERR the subscriptions of a connection can have at most ${bytesMax} bytes`;
    const send = async (verb: string, names: readonly string[], reply: string): Promise<void> => {
      client.send(requestOf([verb.toUpperCase(), ...names]));
      // Compare here, so that a failure doesn't print megabytes.
      expect((await client.read(reply)) === reply, verb).toBe(true);
    };
    const confirmed = (verb: string, names: readonly string[], first: number, step = 1): string =>
      names.map((name, at) => confirmation(verb, name, first + at * step)).join('');
    const quarter = (letter: string): readonly string[] =>
      Array.from({ length: 512 }, (_, at) => `${letter}${at}`.padEnd(bytesMax / 2048));
    for (const [at, letter] of ['e', 'f', 'g', 'h'].entries()) {
      const names = quarter(letter);
      await send('psubscribe', names, confirmed('psubscribe', names, 512 * at + 1));
    }
    await send('subscribe', ['c'], `-${tooMany}\r\n`);
    await send('punsubscribe', quarter('e'), confirmed('punsubscribe', quarter('e'), 2047, -1));
    // A repeated subscription is counted once.
    await send('subscribe', ['c'], confirmation('subscribe', 'c', 1537));
    await send('subscribe', ['c'], confirmation('subscribe', 'c', 1537));
    await send('unsubscribe', ['c'], confirmation('unsubscribe', 'c', 1536));
    await send('psubscribe', quarter('e'), confirmed('psubscribe', quarter('e'), 1537));
  });

  test.each(['SUBSCRIBE', 'PSUBSCRIBE'])(
    "can't use a name of more than 16,000 bytes with %s",
    async (verb) => {
      const client = new TestServer().connect();
      client.send(requestOf([verb, 'short', 'n'.repeat(16_001)]));
      const refusal = '-ERR a channel or pattern can have at most 16000 bytes\r\n';
      expect(await client.read(refusal)).toBe(refusal);
    },
  );
});

describe('a message', () => {
  test('reaches subscribers only once it is committed', async () => {
    const server = new TestServer({ holdsWrites: true });
    const [subscriber, publisher] = [server.connect(), server.connect()];
    const confirmed = confirmation('subscribe', 'a', 1);
    subscriber.send('SUBSCRIBE a\r\n');
    expect(await subscriber.read(confirmed)).toBe(confirmed);
    publisher.send('PUBLISH a m\r\nPING\r\n');
    const { turnCount } = server;
    while (server.heldCount === 0 || server.turnCount === turnCount) await nextTurn();
    expect(subscriber.received + publisher.received).toBe('');
    server.commit();
    const message = messageOf(['message', 'a', 'm']);
    expect(await subscriber.read(message)).toBe(message);
    expect(await publisher.read(':1\r\n+PONG\r\n')).toBe(':1\r\n+PONG\r\n');
  });

  test('follows the replies to requests sent before the subscription', async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = server.connect();
    client.send('SET k v\r\nSUBSCRIBE a\r\n');
    while (client.session.channels.size === 0) await nextTurn();
    server.subscriptions.deliver('a', 'm');
    await nextTurn();
    expect(client.received).toBe('');
    server.commit();
    const message = messageOf(['message', 'a', 'm']);
    const replies = `+OK\r\n${confirmation('subscribe', 'a', 1)}${message}`;
    expect(await client.read(replies)).toBe(replies);
  });

  test('is delivered over several turns if it has many receivers', async () => {
    const server = new TestServer();
    const [subscriber, other] = [server.connect(), server.connect()];
    const patterns = Array.from({ length: 10_000 }, (_, at) => `[a${at}]`);
    for (const pattern of patterns) {
      server.subscriptions.subscribePattern(subscriber.session, pattern);
    }
    const pushes = ['first', 'second'].flatMap((message) => {
      server.subscriptions.deliver('a', message);
      return patterns.map((pattern) => messageOf(['pmessage', pattern, 'a', message]));
    });
    const all = pushes.join('');
    expect(await other.ask('PING')).toBe('+PONG\r\n');
    expect(subscriber.received.length).toBeLessThan(all.length / 2);
    expect((await subscriber.read(all)) === all).toBe(true);
  });

  test('closes the subscribers that miss it, and no others', async () => {
    const server = new TestServer({ limits: { outputBytesMax: Number.POSITIVE_INFINITY } });
    const [missing, pattern, other] = [server.connect(), server.connect(), server.connect()];
    server.subscriptions.subscribe(missing.session, 'a');
    server.subscriptions.subscribePattern(pattern.session, 'a*');
    server.subscriptions.subscribe(other.session, 'b');
    server.subscriptions.deliver('a', 'm'.repeat(limits.deliveryBytesMax));
    server.server.missedMessages.check();
    expect([await missing.readToEnd(), await pattern.readToEnd()]).toEqual(['', '']);
    server.subscriptions.deliver('b', 'm');
    const last = messageOf(['message', 'b', 'm']);
    expect(await other.read(last)).toBe(last);
  });

  test('that a holder of a SESSION lock misses closes it only after the release', async () => {
    const server = new TestServer();
    const holder = server.connect();
    await holder.ask('HELLO 3');
    await holder.ask('SUBSCRIBE a');
    expect(await holder.ask('KLOCK report ann 60000 SESSION')).toBe(':1\r\n');
    expect(server.server.missedMessages.closeAll()).toBe(1);
    server.server.missedMessages.check();
    expect(await holder.ask('KUNLOCK report ann')).toBe(':1\r\n');
    server.server.missedMessages.check();
    expect(await holder.readToEnd()).toBe('');
  });

  test('is dropped while too many other messages wait for delivery', async () => {
    const server = new TestServer({ limits: { outputBytesMax: Number.POSITIVE_INFINITY } });
    const subscriber = server.connect();
    server.subscriptions.subscribe(subscriber.session, 'a');
    const count = 2 * Math.floor(limits.deliveryBytesMax / limits.valueBytesMax);
    const message = 'm'.repeat(limits.valueBytesMax);
    for (let at = 0; at < count; at += 1) server.subscriptions.deliver('a', message);
    const droppedCount = server.events.filter((event) => event === 'dropped a message').length;
    expect(droppedCount).toBeGreaterThan(0);
    const rest = messageOf(['message', 'a', message]).repeat(count - droppedCount);
    expect((await subscriber.read(rest)) === rest).toBe(true);
    server.subscriptions.deliver('a', 'm');
    const last = messageOf(['message', 'a', 'm']);
    expect(await subscriber.read(last)).toBe(last);
  });

  test("isn't sent to a closed session", async () => {
    const server = new TestServer();
    const [subscriber, publisher] = [server.connect(), server.connect()];
    const confirmed = confirmation('subscribe', 'a', 1) + confirmation('psubscribe', '*', 2);
    subscriber.send('SUBSCRIBE a\r\nPSUBSCRIBE *\r\n');
    await subscriber.read(confirmed);
    expect(await publisher.ask('PUBLISH a m')).toBe(':2\r\n');
    await subscriber.read(messageOf(['message', 'a', 'm']));
    subscriber.stream.destroy();
    await subscriber.readToEnd();
    expect(await publisher.ask('PUBLISH a m\r\nPUBSUB NUMPAT\r\nPUBSUB CHANNELS')).toBe(
      ':0\r\n:0\r\n*0\r\n',
    );
  });

  test("isn't sent to a session that subscribed in the transaction that closed it", async () => {
    const server = new TestServer();
    const client = server.connect();
    const kill = `CLIENT KILL ID ${client.session.id} SKIPME no`;
    client.send(`MULTI\r\n${kill}\r\nSUBSCRIBE a\r\nWATCH k\r\nEXEC\r\n`);
    await client.readToEnd();
    expect(server.subscriptions.channels(undefined)).toEqual([]);
  });
});

describe('a shard channel', () => {
  test('has its own subscribers and counts, and patterns do not match it', async () => {
    const server = new TestServer();
    const [subscriber, other] = [server.connect(), server.connect()];
    const read = async (expected: string): Promise<void> => {
      expect(await subscriber.read(expected)).toBe(expected);
    };
    subscriber.send('SUBSCRIBE a\r\nPSUBSCRIBE *\r\nSSUBSCRIBE a b\r\n');
    await read(
      confirmation('subscribe', 'a', 1) +
        confirmation('psubscribe', '*', 2) +
        confirmation('ssubscribe', 'a', 1) +
        confirmation('ssubscribe', 'b', 2),
    );
    expect(await other.ask('SPUBLISH a m')).toBe(':1\r\n');
    await read(messageOf(['smessage', 'a', 'm']));
    expect(await other.ask('PUBLISH b m')).toBe(':1\r\n');
    await read(messageOf(['pmessage', '*', 'b', 'm']));
    expect(await other.ask('PUBSUB SHARDCHANNELS b*')).toBe('*1\r\n$1\r\nb\r\n');
    expect(await other.ask('PUBSUB CHANNELS')).toBe('*1\r\n$1\r\na\r\n');
    expect(await other.ask('PUBSUB SHARDNUMSUB a x')).toBe(
      '*4\r\n$1\r\na\r\n:1\r\n$1\r\nx\r\n:0\r\n',
    );
    subscriber.send('SUNSUBSCRIBE a\r\nSUNSUBSCRIBE\r\nSUNSUBSCRIBE\r\n');
    await read(
      confirmation('sunsubscribe', 'a', 1) +
        confirmation('sunsubscribe', 'b', 0) +
        confirmation('sunsubscribe', undefined, 0),
    );
  });

  test('loses its subscribers when they disconnect or send RESET', async () => {
    const server = new TestServer();
    const [first, second, other] = [server.connect(), server.connect(), server.connect()];
    const confirmed = confirmation('ssubscribe', 'a', 1);
    for (const subscriber of [first, second]) {
      subscriber.send('SSUBSCRIBE a\r\n');
      expect(await subscriber.read(confirmed)).toBe(confirmed);
    }
    first.stream.destroy();
    await first.readToEnd();
    expect(await second.ask('RESET')).toBe('+RESET\r\n');
    expect(await other.ask('PUBSUB SHARDCHANNELS')).toBe('*0\r\n');
  });
});

describe('PUBSUB', () => {
  test.each([
    ['CHANNELS', '*2\r\n$3\r\nabc\r\n$1\r\nx\r\n'],
    ['CHANNELS a*', '*1\r\n$3\r\nabc\r\n'],
    [
      'CHANNELS a b',
      "-ERR unknown subcommand or wrong number of arguments for 'CHANNELS'. Try PUBSUB HELP.\r\n",
    ],
    ['NUMSUB', '*0\r\n'],
    ['NUMSUB abc none', '*4\r\n$3\r\nabc\r\n:1\r\n$4\r\nnone\r\n:0\r\n'],
    ['NUMPAT', ':1\r\n'],
    ['NUMPAT x', "-ERR wrong number of arguments for 'pubsub|numpat' command\r\n"],
    ['SHARDCHANNELS', '*0\r\n'],
    ['SHARDNUMSUB a', '*2\r\n$1\r\na\r\n:0\r\n'],
    ['foo', "-ERR unknown subcommand 'foo'. Try PUBSUB HELP.\r\n"],
    ['', "-ERR wrong number of arguments for 'pubsub' command\r\n"],
  ])('%s returns %j', async (rest, reply) => {
    const server = new TestServer();
    const subscriber = server.connect();
    subscriber.send('SUBSCRIBE abc x\r\nPSUBSCRIBE p*\r\n');
    while (subscriber.session.patterns.size === 0) await nextTurn();
    expect(await server.connect().ask(`PUBSUB ${rest}`)).toBe(reply);
  });

  test('HELP lists all subcommands', async () => {
    const help = await new TestServer().connect().ask('PUBSUB HELP');
    expect(help).toMatch(/^\*13\r\n\+PUBSUB <subcommand> \[<arg> \[value\] \[opt\] \.\.\.\]\. Sub/);
    expect(help).toContain('+NUMSUB [<channel> [channel ...]]\r\n+    Returns the number');
  });
});

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

test('PUBLISH in a script counts a step for each pattern that it checks', () => {
  const server = new TestServer();
  const { subscriptions } = server;
  const { session } = server.connect();
  for (let at = 0; at < 1_000; at += 1) subscriptions.subscribePattern(session, `*y${at}`);
  let steps = 0;
  const meter = {
    step(count: number) {
      steps += count;
    },
  };
  expect(subscriptions.receiverCount('x', meter)).toBe(0);
  expect(steps).toBeGreaterThanOrEqual(1_000);
});

test('CLIENT KILL counts a step for each subscription it removes', () => {
  const server = new TestServer();
  const [killer, subscriber] = [server.connect().session, server.connect().session];
  for (let at = 0; at < 1_000; at += 1) server.subscriptions.subscribe(subscriber, `c${at}`);
  let steps = 0;
  const meter = {
    step(count: number) {
      steps += count;
    },
  };
  const args = ['CLIENT', 'KILL', 'TYPE', 'pubsub'];
  if (clientKill.runs === 'session')
    clientKill.execute({ ...killer.connection.context, meter }, args);
  expect(subscriber.connection.closing).toBe(true);
  expect(steps).toBeGreaterThanOrEqual(1_000);
});
