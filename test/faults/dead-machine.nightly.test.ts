import { spawnSync } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../harness/certificates.ts';
import { eventually } from '../harness/eventually.ts';
import { fencepostCommand } from '../harness/product.ts';
import { findFailure, lacks } from '../harness/requirements.ts';
import { RunningProcess } from '../harness/running-process.ts';

const fencepost = [process.execPath, fencepostCommand];
const env = { PATH: `${process.env.PATH}:/usr/sbin:/sbin` };
const probe = ['env', `PATH=${env.PATH}`, 'unshare', '-rn', 'sh', '-c'];
const findProblem = () =>
  findFailure([...probe, 'ip link set lo up && nsenter -V'], 'it needs iproute2 and unshare');

/** The address of the clients, which exists only in the namespace of the server. */
const machine = '10.9.0.2';

/** Sends a request from the address of the clients, and never closes the connection. */
const client = `
  const [kind, port, request] = process.argv.slice(1);
  const options = { host: '127.0.0.1', port: Number(port), localAddress: '${machine}' };
  require(kind).connect({ ...options, rejectUnauthorized: false }).resume().write(request);`;

/** One process does both, so that the grants are in flight before a keepalive probe fails. */
const dieAndUnlock = `
  require('child_process').execSync('ip addr del ${machine}/32 dev lo');
  const unlocks = 'KUNLOCK taken first\\r\\nKUNLOCK taken second\\r\\n';
  require('net').connect(7379, '127.0.0.1').resume().end(unlocks);`;

test.skipIf(process.platform !== 'linux' || lacks('namespaces', findProblem))(
  'tcp-keepalive ends the locks and waits of a dead machine, also with replies in flight',
  async () => {
    const authority = new TestAuthority();
    const folder = await mkdtemp(join(tmpdir(), 'fencepost-dead-'));
    const { cert, key } = authority.issue('server');
    const setup = `ip link set lo up && ip addr add ${machine}/32 dev lo && exec "$@"`;
    const server = new RunningProcess({
      env,
      command: [
        ...['unshare', '-rn', 'sh', '-c', setup, 'sh', ...fencepost, 'serve'],
        ...['--data', folder, '--port', '7379', '--http-port', '8379', '--tls-port', '7380'],
        ...['--tls-cert-file', cert, '--tls-key-file', key, '--tls-ca-cert-file', authority.cert],
        ...['--tls-auth-clients', 'no', '--protected-mode', 'no', '--tcp-keepalive', '1'],
      ],
    });
    const processes = [server];
    onTestFinished(async () => {
      await Promise.all(processes.map((each) => each.end('SIGKILL')));
      await rm(folder, { recursive: true });
      authority.remove();
    });
    const enter = ['-t', String(server.pid), '-U', '-n', '--preserve-credentials'];
    const inside = (...command: string[]): string =>
      spawnSync('nsenter', [...enter, ...command], { env, encoding: 'utf8' }).stdout;
    const call = (...args: string[]): string => inside(...fencepost, 'call', ...args);
    const until = (what: string, holds: () => boolean) =>
      eventually(what, 90_000, () => holds() || undefined);
    const send = (...args: string[]): void => {
      const command = ['nsenter', ...enter, process.execPath, '-e', client, ...args];
      processes.push(new RunningProcess({ command, env }));
    };

    await until('the server starts', () => /ready/i.test(server.output));
    call('KLOCK', 'taken', 'first', '600000', 'LIMIT', '2');
    call('KLOCK', 'taken', 'second', '600000', 'LIMIT', '2');
    send('net', '7379', 'KLOCK taken plain 600000 LIMIT 2 WAIT 600000 SESSION\r\n');
    send('tls', '7380', 'KLOCK taken secure 600000 LIMIT 2 WAIT 600000 SESSION\r\n');
    send('tls', '8379', 'GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n');
    await until('all wait', () => /blocked_clients:2.*pubsub_clients:1/s.test(call('INFO')));

    inside(process.execPath, '-e', dieAndUnlock);
    await until('all are closed', () => /connected_clients:1\b/.test(call('INFO', 'clients')));
    expect(call('EXISTS', 'taken')).toContain('0');
    await until('it is logged', () => server.output.includes('has stopped acknowledging data'));
  },
);
