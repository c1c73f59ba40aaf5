import { PassThrough } from 'node:stream';
import { describe, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { clientList, heldBytesOf } from '../../src/commands/connection/client.ts';
import type { Session } from '../../src/commands/connection/session.ts';
import { Replies } from '../../src/connection/replies.ts';
import { connectionLimits } from '../../src/connection/services.ts';
import { Request } from '../../src/execution/request.ts';
import { bulk } from '../../src/resp/reply.ts';
import { argumentOverheadBytes } from '../../src/resp/request-parser.ts';
import { requestOf } from '../harness/request.ts';
import { TestServer } from '../server/test-server.ts';

describe('replies', () => {
  test('replies wait for the commit and are sent in request order', async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = server.connect();
    client.send('PING\r\nSET k v\r\nPING\r\nfoo\r\nGET k\r\nPING\r\n');
    expect(await client.read('+PONG\r\n')).toBe('+PONG\r\n');
    await rest(3);
    expect(client.received).toBe('');
    server.commit();
    const others =
      "+OK\r\n+PONG\r\n-ERR unknown command 'foo', with args beginning with: \r\n" +
      '$1\r\nv\r\n+PONG\r\n';
    expect(await client.read(others)).toBe(others);
  });

  test('a client gets an error if the outcome of its request is lost', async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = server.connect();
    client.send('SET k v\r\n');
    while (server.heldCount === 0) await turn();
    server.partition(1).giveUp('the disk has failed');
    const reply = await client.readUntil((text) => text.endsWith('\r\n'));
    expect(reply).toMatch(/^-UNCERTAIN .*the disk has failed/);
  });

  test('each reply is sent as soon as it and all earlier ones are ready', async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = server.connect();
    for (const requests of ['INCR a\r\n', 'INCR a\r\nPING\r\n']) {
      client.send(requests);
      await rest(1);
    }
    server.sync();
    expect(await client.read(':1\r\n')).toBe(':1\r\n');
    await rest(1);
    expect(client.received).toBe('');
    server.sync();
    expect(await client.read(':2\r\n+PONG\r\n')).toBe(':2\r\n+PONG\r\n');
  });

  test('a reply uses the protocol version of its request', async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = server.connect();
    client.send('SET k v\r\nGET none\r\nHELLO 3\r\nGET none\r\nHELLO 2\r\nGET none\r\n');
    while (server.heldCount < 4) await turn();
    server.commit();
    const [first, second, third, ...more] = (
      await client.readUntil((text) => text.endsWith('$-1\r\n') && text.includes('_\r\n'))
    ).match(/\$-1\r\n|_\r\n/g) ?? [''];
    expect([first, second, third]).toEqual(['$-1\r\n', '_\r\n', '$-1\r\n']);
    expect(more).toEqual([]);
  });

  test('all replies from one turn are sent with a single write', async () => {
    const stream = new PassThrough({ allowHalfOpen: true });
    const writes: string[] = [];
    stream.write = (chunk: string | Buffer) => {
      writes.push(chunk.toString('latin1'));
      return true;
    };
    const server = new TestServer();
    server.accept(stream);
    stream.emit('data', Buffer.from('SET k v\r\nPING\r\nGET k\r\nPING\r\n'));
    await rest(2);
    expect(writes).toEqual(['+OK\r\n+PONG\r\n$1\r\nv\r\n+PONG\r\n']);
  });

  test.each([
    [
      'off',
      'CLIENT REPLY off\r\nPING\r\nSET k v\r\nfoo\r\nCLIENT REPLY on\r\nPING',
      '+OK\r\n+PONG\r\n',
    ],
    ['skip', 'CLIENT REPLY skip\r\nPING\r\nPING', '+PONG\r\n'],
    ['skip, for an error', 'CLIENT REPLY skip\r\nfoo\r\nPING', '+PONG\r\n'],
    ['skip, for a held reply', 'CLIENT REPLY skip\r\nSET k v\r\nGET k', '$1\r\nv\r\n'],
  ])('CLIENT REPLY %s suppresses replies', async (_name, lines, replies) => {
    expect(await new TestServer().connect().ask(lines)).toBe(replies);
  });
});

describe('the limits of a session', () => {
  test('a session with many requests lets other sessions run in between', async () => {
    const server = new TestServer();
    const [greedy, modest] = [server.connect(), server.connect()];
    const count = 8 * limits.requestsPerTurnMax;
    greedy.send(requestOf(['ECHO', 'x']).repeat(count));
    modest.send('ECHO y\r\n');
    await modest.read('$1\r\ny\r\n');
    expect(ran(server)).toBeLessThan(count / 2);
    const replies = '$1\r\nx\r\n'.repeat(count);
    expect((await greedy.read(replies)) === replies).toBe(true);
    expect(server.turnCount).toBeGreaterThanOrEqual(8);
  });

  test('other sessions run after a long request', async () => {
    const server = new TestServer();
    server.clock.nextMicros = () => limits.turnMicrosMax;
    const [greedy, modest] = [server.connect(), server.connect()];
    greedy.send(requestOf(['ECHO', 'x']).repeat(100));
    modest.send('ECHO y\r\n');
    await modest.read('$1\r\ny\r\n');
    expect(ran(server)).toBeLessThan(20);
    const replies = '$1\r\nx\r\n'.repeat(100);
    expect(await greedy.read(replies)).toBe(replies);
    expect(server.turnCount).toBeGreaterThanOrEqual(100);
  });

  test('no request runs while the turn is full', async () => {
    const server = new TestServer();
    const client = server.connect();
    const full = vi.spyOn(server.partition(1), 'full', 'get').mockReturnValue(true);
    client.send('SET k v\r\n'.repeat(10));
    await rest(5);
    expect(ran(server)).toBe(0);
    full.mockRestore();
    server.endTurn();
    const replies = '+OK\r\n'.repeat(10);
    expect(await client.read(replies)).toBe(replies);
  });

  test.each([
    ['hold expiry back', '', 0],
    ["don't hold expiry back before the client has logged in", 'secret', Number.POSITIVE_INFINITY],
  ])('requests that wait for a turn %s', async (_, password, oldestMs) => {
    const server = new TestServer({ password });
    const client = server.connect();
    const full = vi.spyOn(server.partition(1), 'full', 'get').mockReturnValue(true);
    client.send('PING\r\n');
    await rest(5);
    expect(client.session.connection.measureOldestMs({ nowMs: 0, readMs: 0 })).toBe(oldestMs);
    full.mockRestore();
    server.endTurn();
    await client.read(password === '' ? '+PONG\r\n' : '-NOAUTH Authentication required.\r\n');
    expect(client.session.connection.measureOldestMs({ nowMs: 0, readMs: 0 })).toBeUndefined();
  });

  test('the number of outcomes in flight is limited', async () => {
    const server = new TestServer({ holdsWrites: true, limits: { heldReplyCountMax: 16 } });
    const client = server.connect();
    client.send('SET k v\r\n'.repeat(100));
    await rest(5);
    expect(server.heldCount).toBe(16);
    const replies = '+OK\r\n'.repeat(100);
    const received = client.read(replies);
    for (let turnCount = 0; turnCount < 100; turnCount += 1) {
      server.commit();
      await turn();
    }
    expect(await received).toBe(replies);
  });

  test('the limit on requests in flight includes those that CLIENT REPLY suppresses', async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = server.connect();
    const count = 3 * limits.shareCountMax;
    client.send(`CLIENT REPLY off\r\n${'SET k v\r\n'.repeat(count)}CLIENT REPLY on\r\n`);
    await rest(5);
    expect(server.heldCount).toBe(limits.shareCountMax);
    server.holdsWrites = false;
    server.commit();
    expect(await client.read('+OK\r\n')).toBe('+OK\r\n');
    expect(ran(server)).toBe(count + 2);
  });

  test("no more requests run while the client doesn't read its replies", async () => {
    const server = new TestServer({ limits: { outputPauseBytes: 50_000 } });
    const client = server.connect();
    client.stream.pause();
    client.send('FILL 20000\r\n'.repeat(1_000));
    await rest(20);
    const stalledAt = ran(server);
    expect(stalledAt * 20_000).toBeLessThan(limits.shareBytesMax + 200_000);
    expect(client.session.connection.outputBytes).toBeLessThan(200_000);
    await turn();
    expect(ran(server)).toBe(stalledAt);
    client.stream.resume();
    const reply = `*4\r\n${`$5000\r\n${'x'.repeat(5_000)}\r\n`.repeat(4)}`;
    const replies = reply.repeat(1_000);
    expect((await client.read(replies)) === replies).toBe(true);
  });

  test('the memory for nested replies in flight is limited', async () => {
    const server = new TestServer({ holdsWrites: true });
    const bytes = Math.ceil(limits.shareBytesMax / 10) * 4;
    server.connect().send(`SET k v\r\n${`FILL ${bytes}\r\n`.repeat(100)}`);
    await rest(5);
    expect(server.heldCount).toBe(1 + 3);
  });

  test('replies that become ready at the same time are encoded gradually', async () => {
    const server = new TestServer({ holdsWrites: true, limits: { outputPauseBytes: 50_000 } });
    const client = server.connect();
    client.stream.pause();
    const value = 'v'.repeat(30_000);
    client.send(requestOf(['SET', 'k', value]) + 'GET k\r\n'.repeat(1_000));
    await rest(5);
    expect(server.heldCount * value.length).toBeGreaterThan(500_000);
    server.commit();
    await rest(5);
    expect(client.session.connection.outputBytes).toBeLessThan(150_000);
    client.stream.resume();
    const replies = `+OK\r\n${`$30000\r\n${value}\r\n`.repeat(1_000)}`;
    expect((await client.read(replies)) === replies).toBe(true);
  });

  test('requests that arrive while others are waiting keep their order', async () => {
    const stream = new PassThrough({ allowHalfOpen: true });
    let written = '';
    stream.write = (chunk: string | Buffer) => {
      written += chunk.toString('latin1');
      return true;
    };
    const server = new TestServer();
    server.accept(stream);
    const count = 2 * limits.requestsPerTurnMax;
    stream.emit('data', Buffer.from('PING\r\n'.repeat(count)));
    stream.emit('data', Buffer.from('PING\r\n'.repeat(count)));
    stream.emit('end');
    expect(ran(server)).toBe(limits.requestsPerTurnMax);
    await rest(5);
    expect(written === '+PONG\r\n'.repeat(2 * count)).toBe(true);
    expect(server.registry.size).toBe(0);
  });

  test("a subscriber that doesn't read is disconnected", async () => {
    const server = new TestServer({
      limits: { outputBytesMax: 300_000, outputPauseBytes: 50_000 },
    });
    const client = server.connect();
    const confirmed = '*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n';
    client.send('SUBSCRIBE a\r\n');
    expect(await client.read(confirmed)).toBe(confirmed);
    client.stream.pause();
    for (let count = 0; count < 100 && server.registry.size > 0; count += 1) {
      server.subscriptions.deliver('a', 'm'.repeat(10_000));
      expect(client.session.connection.outputBytes).toBeLessThan(350_000);
      await turn();
    }
    expect(server.events).toContain('closed 1: output buffer limit exceeded');
    expect(server.subscriptions.receiverCount('a')).toBe(0);
  });

  test('a client is disconnected if a reply exceeds the output limit', async () => {
    const server = new TestServer({ limits: { outputBytesMax: 100_000 } });
    const client = server.connect();
    client.send('FILL 200000\r\nPING\r\n');
    expect(await client.readToEnd()).toBe('');
    expect(server.events).toContain('closed 1: output buffer limit exceeded');
  });

  test('an oversized request is discarded while it arrives, and then rejected', async () => {
    const parser = { ...connectionLimits.parser, requestBytesMax: 100_000 };
    const server = new TestServer({ limits: { queryBytesMax: 100_000, parser } });
    const client = server.connect();
    const argument = `$20000\r\n${'x'.repeat(20_000)}\r\n`;
    client.send(`PING\r\n*100\r\n${argument.repeat(99)}`);
    expect(await client.read('+PONG\r\n')).toBe('+PONG\r\n');
    expect(client.session.connection.queryBytes).toBe(0);
    client.send(argument);
    const reply = "-ERR a request is larger than 'client-query-buffer-limit'\r\n";
    expect(await client.read(reply)).toBe(reply);
  });
});

test('a session reports the memory used by its requests and replies', async () => {
  const server = new TestServer({ holdsWrites: true });
  const client = server.connect();
  client.send('PING\r\n');
  await client.read('+PONG\r\n');
  expect(new Set(Object.values(client.session.connection.buffers))).toEqual(new Set([0]));
  client.send('*3\r\n$3\r\nSET\r\n$4\r\nname\r\n$100\r\nabc');
  while (client.session.connection.buffers.argumentBytes === 0) await turn();
  expect(client.session.connection.buffers).toMatchObject({
    queryBytes: 'abc'.length,
    argumentBytes: 'SETname'.length + 2 * argumentOverheadBytes,
  });
  client.send(`${'x'.repeat(97)}\r\nPING\r\n`);
  while (client.session.connection.buffers.waitingReplyCount < 2) await turn();
  expect(client.session.connection.buffers).toMatchObject({ queryBytes: 0, waitingReplyCount: 2 });
  server.commit();
  await client.read('+OK\r\n+PONG\r\n');
  while (client.session.connection.buffers.waitingReplyBytes > 0) await turn();
});

describe('the memory use of a session', () => {
  const heldBy = ({ subscriptions }: TestServer, session: Session): number =>
    heldBytesOf(session, subscriptions);

  test('includes all arguments of queued and incomplete requests, even empty ones', async () => {
    const server = new TestServer();
    const [queueing, sending] = [server.connect(), server.connect()];
    const count = 10_000;
    const request = requestOf(['SUBSCRIBE', ...new Array<string>(count).fill('')]);
    queueing.send(`MULTI\r\n${request}`);
    expect(await queueing.read('+OK\r\n+QUEUED\r\n')).toBe('+OK\r\n+QUEUED\r\n');
    sending.send(request.slice(0, -1));
    while (sending.session.connection.buffers.queryBytes === 0) await turn();
    for (const { session } of [queueing, sending]) {
      expect(heldBy(server, session)).toBeGreaterThanOrEqual(8 * count);
    }
  });

  test('includes watched keys until UNWATCH', async () => {
    const server = new TestServer();
    const client = server.connect();
    const key = 'k'.repeat(1_000);
    await client.ask(`WATCH ${key}1 ${key}2\r\nWATCH ${key}3`);
    expect(heldBy(server, client.session)).toBeGreaterThan(3 * key.length);
    expect(heldBy(server, client.session)).toBeLessThan(4 * key.length);
    await client.ask('UNWATCH');
    expect(heldBy(server, client.session)).toBe(0);
    await client.ask('WATCH k');
    expect(heldBy(server, client.session)).toBeLessThan(key.length);
  });

  test('includes compiled patterns until PUNSUBSCRIBE', () => {
    const server = new TestServer();
    const { session } = server.connect();
    const pattern = '[a]'.repeat(1_000);
    server.subscriptions.subscribePattern(session, pattern);
    expect(heldBy(server, session)).toBeGreaterThan(20 * pattern.length);
    server.subscriptions.unsubscribePattern(session, pattern);
    expect(heldBy(server, session)).toBe(0);
  });
});

test('CLIENT LIST returns an error if its reply would exceed the maximum string length', () => {
  const { session } = new TestServer().connect();
  session.name = 'n'.repeat(limits.clientNameBytesMax);
  const ids = new Array<string>(limits.argumentCountMax - 3).fill(String(session.id));
  const args = ['CLIENT', 'LIST', 'ID', ...ids];
  const reply =
    clientList.runs === 'session' && clientList.execute(session.connection.context, args);
  expect(reply).toMatchObject({ kind: 'error' });
});

describe('a session', () => {
  test('ends after the reply to QUIT, without running later requests', async () => {
    const server = new TestServer();
    const client = server.connect();
    client.send('SET k v\r\nQUIT\r\nSET k w\r\n');
    expect(await client.readToEnd()).toBe('+OK\r\n+OK\r\n');
    expect(server.keyspace.find(0, 'k')?.value).toBe('v');
    expect(server.registry.size).toBe(0);
  });

  test('sends all replies before closing if the client half-closes the connection', async () => {
    const server = new TestServer();
    const client = server.connect();
    client.stream.end(`SET k v\r\n${requestOf(['GET', 'k'])}*2\r\n$3\r\nGET`, 'latin1');
    expect(await client.readToEnd()).toBe('+OK\r\n$1\r\nv\r\n');
    expect(server.registry.size).toBe(0);
  });

  test('discards its replies and subscriptions when the client disconnects', async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = server.connect();
    client.send('SET k v\r\nSUBSCRIBE a\r\n');
    while (server.subscriptions.receiverCount('a') === 0) await turn();
    client.stream.destroy(new Error('reset by peer'));
    await rest(3);
    server.commit();
    while (server.registry.size > 0) await turn();
    expect(server.subscriptions.receiverCount('a')).toBe(0);
    expect(server.keyspace.find(0, 'k')?.value).toBe('v');
  });

  test('reports once that it was closed, with the reason', async () => {
    const server = new TestServer();
    const [killer, victim] = [server.connect(), server.connect()];
    expect(await killer.ask(`CLIENT KILL ID ${victim.session.id}`)).toBe(':1\r\n');
    expect(await victim.readToEnd()).toBe('');
    victim.session.connection.close('closed by a command');
    const closed = server.events.filter((event) => event.startsWith('closed'));
    expect(closed).toEqual(['closed 2: closed by a command']);
  });

  test('never reuses an ID', () => {
    const server = new TestServer();
    const first = server.connect().session;
    first.connection.close('closed by a command');
    expect(server.connect().session.id).toBeGreaterThan(first.id);
  });

  test('is closed after the idle timeout, unless it has subscriptions', async () => {
    const server = new TestServer();
    const [idle, busy, subscriber] = [server.connect(), server.connect(), server.connect()];
    subscriber.send('SUBSCRIBE a\r\n');
    while (!subscriber.session.connection.mayBeIdle) await turn();
    server.wallMs += 10_000;
    await busy.ask('PING');
    server.registry.sweep(server.wallMs, 0);
    expect(server.registry.size).toBe(3);
    server.registry.sweep(server.wallMs, 9_000);
    expect([...server.registry.all()]).toEqual([busy.session, subscriber.session]);
    expect(await idle.readToEnd()).toBe('');
    expect(server.events).toContain('closed 1: idle timeout');
  });

  test('has no idle timeout while a command waits, or just after', async () => {
    const server = new TestServer();
    const client = server.connect();
    client.send('BLPOP q 0\r\n');
    while (!client.session.connection.isWaiting) await turn();
    await rest(1);
    server.wallMs += 10_000;
    server.registry.sweep(server.wallMs, 9_000);
    expect(client.session.connection.endWait()).toBe(true);
    server.registry.sweep(server.wallMs, 9_000);
    expect(await client.read('*-1\r\n')).toBe('*-1\r\n');
    server.registry.sweep(server.wallMs, 9_000);
    expect(await client.ask('PING')).toBe('+PONG\r\n');
  });

  test('delivers messages while a command waits', async () => {
    const server = new TestServer();
    const [client, other] = [server.connect(), server.connect()];
    client.send('HELLO 3\r\nSUBSCRIBE a\r\nBLPOP q 0\r\n');
    await client.readUntil((text) => text.endsWith(':1\r\n'));
    for (const message of ['one', 'two']) {
      await other.ask(`PUBLISH a ${message}`);
      const text = `>3\r\n$7\r\nmessage\r\n$1\r\na\r\n$3\r\n${message}\r\n`;
      expect(await client.read(text)).toBe(text);
    }
    await other.ask('RPUSH q x');
    const popped = '*2\r\n$1\r\nq\r\n$1\r\nx\r\n';
    expect(await client.read(popped)).toBe(popped);
  });
});

function turn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/** Waits until the in-memory streams are idle. They need a few turns for each chunk. */
async function rest(count: number): Promise<void> {
  for (let done = 0; done < count * 10; done += 1) await turn();
}

/** Returns how many commands have run. */
function ran(server: TestServer): number {
  return server.log.lines.length;
}

test('a connection writes only one large reply per turn', () => {
  const written: number[] = [];
  let isWritable = false;
  const output = repliesOf({
    onWritable: () => {
      isWritable = true;
    },
    onWritten: (bytes) => void written.push(bytes),
  });
  const outcomes = [1, 2, 3].map(() => new Request());
  for (const outcome of outcomes) output.addRequest(outcome);
  expect(output.isLarge).toBe(false);
  for (const outcome of outcomes) outcome.finish(bulk('x'.repeat(500_000)));
  for (const count of [1, 2, 3]) {
    expect(output.isLarge && isWritable).toBe(true);
    isWritable = false;
    output.flush();
    expect(written).toHaveLength(count);
  }
  expect(output.empty).toBe(true);
});

/** Returns the replies of a client that reads everything at once. */
function repliesOf({
  onWritable = (): void => {},
  onWritten = (_: number): void => {},
} = {}): Replies {
  const socket = { unsentBytes: 0, write: () => true };
  return new Replies({
    socket,
    session: { protocol: 2 },
    limits: connectionLimits,
    onWritable,
    onWritten,
    cancel: () => undefined,
  });
}

test('a client shows signs of life by sending, and while it waits for a reply', async () => {
  const server = new TestServer({ holdsWrites: true });
  const client = server.connect();
  const [session] = [...server.registry.all()];
  const takeThree = () => [1, 2, 3].map(() => session?.connection.takeSignOfLife());
  client.send('PING\r\n');
  await client.read('+PONG\r\n');
  expect(takeThree()).toEqual([true, false, false]);
  client.send('SET k v\r\n');
  while (server.heldCount === 0) await turn();
  expect(takeThree()).toEqual([true, true, true]);
  server.commit();
  await client.read('+OK\r\n');
  expect(takeThree()).toEqual([true, false, false]);
});

test('a connection counts as new for the scheduler until its eighth run', async () => {
  const client = new TestServer().connect();
  const states = [];
  for (let count = 0; count < 10; count += 1) {
    await client.ask('PING');
    states.push(client.session.connection.isNew);
  }
  expect(states).toEqual([...Array(7).fill(true), false, false, false]);
});
