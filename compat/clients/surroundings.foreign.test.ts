import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { addressOf } from '../../src/server/listener.ts';
import { askOnce } from '../../test/harness/connection.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { fencepostCommand } from '../../test/harness/product.ts';
import { findFailure, lacks } from '../../test/harness/requirements.ts';
import { RunningProcess } from '../../test/harness/running-process.ts';
import { Driver } from './driver.ts';
import type { Form } from './form.ts';
import { prepareForms } from './forms.ts';
import { long, Node } from './node.ts';

/* Tests the five clients against the contract's rules for failing networks and machines. */

const forms = await prepareForms();
const tryOnce = { ...long, waitMs: 0 };
const withPath = ['env', `PATH=${process.env.PATH}:/usr/sbin:/sbin`];
const lacksFirewall = lacks('namespaces', () =>
  findFailure(
    [...withPath, 'unshare', '-rn', 'sh', '-c', 'ip link set lo up && nft add table inet test'],
    'it needs iproute2, nftables and unshare',
  ),
);

describe.each(forms)('a caller in $title', (form) => {
  test('gets a free lock although a firewall has forgotten the connection', async ({ skip }) => {
    skip(form.form === 'csharp', "StackExchange.Redis can't be told to replace its connection");
    const node = await Node.start(form);
    const { port, sockets } = await startRelay(node, (client, server) => {
      client.pipe(server).pipe(client);
    });
    const driver = await node.open({ ports: [port] });
    expect(await runJob(driver)).toBe('ok');
    const oldCount = sockets.length;
    for (const socket of sockets) socket.unpipe().pause();
    expect(await runJob(driver)).toBe('ok');
    expect(sockets.length).toBeGreaterThan(oldCount);
    await node.expectClean();
  });

  test.skipIf(lacksFirewall)(
    "doesn't get its lock again after a network failure of eight seconds",
    { timeout: 120_000 },
    async () => {
      const { enter, run, call } = await startIsolatedServer();
      const inside = { ...form, command: [...enter, ...form.command] };
      const driver = await open(inside, 7379);
      expect(await runJob(driver)).toBe('ok');
      const chain = 'chain input { type filter hook input priority 0; tcp dport 7379 drop; }';
      run('nft', `table inet failure { ${chain}; }`);
      const caller = driver.hold('app:job', long);
      await delay(8_000);
      expect(caller.hasToken).toBe(false);
      run('nft', 'delete table inet failure');
      expect(await caller.finishAtOnce()).toBe('ok');
      // The kernel would retransmit the first KLOCK about 13 s after it was sent.
      await delay(8_000);
      expect(call('EXISTS', 'app:job')).toMatch(/\b0$/m);
    },
  );

  test('ends a long wait if every token arrives too late to be trusted', async () => {
    const node = await Node.start(form);
    let delayMs = 0;
    const link = await startRelay(node, (client, server) => {
      client.pipe(server);
      server.on('data', (chunk) => setTimeout(() => client.write(chunk), delayMs));
    });
    const driver = await node.open({ ports: [link.port] });
    expect(await runJob(driver)).toBe('ok');
    delayMs = 450;
    const caller = driver.hold('app:job', { ...long, ttlMs: 480 });
    const detail = expect.stringMatching(/raise .*(ttl|it)/i);
    expect(await caller.ended).toMatchObject({ outcome: 'outage', detail });
    expect(caller.hasToken).toBe(false);
    await expect.poll(() => node.ask('EXISTS', 'app:job')).toBe(0);
  });

  test('releases its lock after an outage of five seconds', async () => {
    const node = await Node.start(form);
    const holder = (await node.open()).hold('app:job', long);
    const token = await holder.token;
    await node.end('SIGKILL');
    const outcome = holder.end('finish');
    await delay(5_000);
    await node.restart();
    expect(await outcome).toBe('ok');
    const next = await node.ask('KLOCK', 'app:job', 'test', '1000', 'WAIT', '15000');
    expect(next).toBeGreaterThan(Number(token));
  });

  test('reports an outage if the majority is lost during its wait', async () => {
    const group = await NodeGroup.choose({ partitionCount: 1 });
    onTestFinished(() => group.stop());
    await group.startAll();
    const [leader] = await group.leaders();
    const follower = group.ids.find((id) => id !== leader) ?? 0;
    const place = { port: group.portOf(follower) };
    await askOnce(place, ['KLOCK', 'app:job', 'test', '600000'], 30_000);
    const caller = (await open(form, place.port)).hold('app:job', { ttlMs: 1_000, waitMs: 5_000 });
    await expect.poll(() => askOnce(place, ['KWAITERS', 'app:job'], 30_000)).toHaveLength(1);
    await Promise.all(
      group.ids.filter((id) => id !== follower).map((id) => group.end(id, 'SIGKILL')),
    );
    expect(await caller.ended).toMatchObject({ outcome: 'outage' });
  });

  // Go reads its clocks without the C library, so this imitation doesn't reach it.
  test.skipIf(form.form === 'go')('stops trusting its lease during a suspension', async () => {
    const folder = temporaryFolder();
    const env = { LD_PRELOAD: join(folder, 'clock.so'), MISSED: join(folder, 'missed') };
    const source = join(import.meta.dirname, 'stopped-clock.c');
    execFileSync('cc', ['-shared', '-fPIC', '-o', env.LD_PRELOAD, source]);
    writeFileSync(env.MISSED, Uint8Array.of(0));
    const node = await Node.start(form);
    const driver = await node.open({}, env);
    const holder = driver.hold('app:job', { ...long, ttlMs: 8_000 });
    await holder.token;
    driver.signal('SIGSTOP');
    const sinceMs = performance.now();
    expect(await node.ask('KLOCK', 'app:job', 'test', '600000', 'WAIT', '20000')).toBeTruthy();
    // Only the clock can show the loss now.
    node.signal('SIGSTOP');
    const seconds = Math.floor((performance.now() - sinceMs) / 1_000);
    writeFileSync(env.MISSED, Uint8Array.of(seconds), { flag: 'r+' });
    expect(monotonicSeconds({}) - monotonicSeconds(env)).toBeGreaterThan(seconds / 2);
    const write = holder.write();
    driver.signal('SIGCONT');
    expect((await write)?.isLost ?? (await holder.lost)).toBe(true);
    expect(await holder.lost).toBe(true);
  });
});

function runJob(driver: Driver): Promise<string> {
  return driver.hold('app:job', tryOnce).finishAtOnce();
}

async function open(form: Form, port: number): Promise<Driver> {
  const driver = await Driver.start(form, { mode: 'address', ports: [port], name: 'worker' });
  onTestFinished(() => driver.stop());
  return driver;
}

/** Listens on a new port, and lets `join` link each client with its own connection to the node. */
async function startRelay(node: Node, join: (client: Socket, server: Socket) => void) {
  const sockets: Socket[] = [];
  const relay = createServer({ noDelay: true }, (client) => {
    const server = connect({ port: node.tlsPort, host: '127.0.0.1', noDelay: true });
    sockets.push(...[client, server].map((socket) => socket.on('error', () => undefined)));
    join(client, server);
  });
  onTestFinished(() => {
    relay.close();
    for (const socket of sockets) socket.destroy();
  });
  await once(relay.listen(0, '127.0.0.1'), 'listening');
  return { port: addressOf(relay).port, sockets };
}

/** Starts a server on port 7379 of a new network namespace. */
async function startIsolatedServer() {
  const fencepost = [process.execPath, fencepostCommand];
  const server = new RunningProcess({
    command: [
      ...[...withPath, 'unshare', '-rn', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh'],
      ...[...fencepost, 'serve', '--port', '7379', '--data', temporaryFolder()],
    ],
  });
  onTestFinished(async () => void (await server.end('SIGKILL')));
  // Any output comes from the server, and so from inside the namespace.
  await expect.poll(() => server.output).toMatch(/7379/);
  const enter = ['nsenter', '-t', String(server.pid), '-U', '-n', '--preserve-credentials'];
  const run = (...command: readonly string[]): string =>
    execFileSync('env', [...withPath, ...enter, ...command], { encoding: 'utf8' });
  const call = (...words: readonly string[]): string => run(...fencepost, 'call', ...words);
  return { enter, run, call };
}

function monotonicSeconds(env: NodeJS.ProcessEnv): number {
  const args = ['--print', 'String(process.hrtime()[0])'];
  return Number(execFileSync(process.execPath, args, { env, encoding: 'utf8' }));
}

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-clients-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}
