import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, statSync } from 'node:fs';
import { cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Script } from 'node:vm';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { requestOf, runScript } from '../../commands/request-script.ts';
import { askOnce } from '../../harness/connection.ts';
import { eventually } from '../../harness/eventually.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { fencepostCommand, productEnvironment } from '../../harness/product.ts';
import { findOutsideAddress, lacks } from '../../harness/requirements.ts';
import { runFencepost } from '../../harness/run-command.ts';
import {
  type ServerOptions,
  type ServerProcess,
  startServer,
} from '../../harness/server-process.ts';

interface Finished {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs the command until it exits. */
function fencepost(
  args: readonly string[],
  bin = fencepostCommand,
  nodeArgs: readonly string[] = [],
): Promise<Finished> {
  return new Promise((resolve) => {
    const options = { env: productEnvironment() };
    execFile(process.execPath, [...nodeArgs, bin, ...args], options, (error, stdout, stderr) => {
      resolve({ code: error === null ? 0 : Number(error.code), stdout, stderr });
    });
  });
}

let folder = '';
const servers: ServerProcess[] = [];

async function start(options: ServerOptions = {}): Promise<ServerProcess> {
  const server = await startServer(options);
  servers.push(server);
  return server;
}

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-cli-'));
});

afterEach(async () => {
  await Promise.all(servers.splice(0).map((server) => server.stop()));
});

afterAll(async () => {
  await rm(folder, { recursive: true, force: true });
});

describe('`serve` prints one line and exits for', () => {
  async function refusal(...args: string[]): Promise<string> {
    return await refusalWithCode(1, args);
  }

  async function misuse(...args: string[]): Promise<string> {
    return await refusalWithCode(64, args);
  }

  async function refusalWithCode(expected: number, args: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await fencepost(args);
    expect(stdout).toBe('');
    expect(stderr).toMatch(/^fencepost: [^\n]+\n$/);
    expect(code).toBe(expected);
    return stderr;
  }

  test('an unknown flag, a missing value, an unknown subcommand', async () => {
    expect(await misuse('serve', '--prot', '1')).toContain("unknown option '--prot'");
    expect(await misuse('serve', '--port')).toContain('--port <number>');
    expect(await misuse('serve', 'now')).toContain('too many arguments');
    expect(await misuse('sevre')).toContain("unknown command 'sevre'");
  });

  test('an invalid value', async () => {
    expect(await misuse('serve', '--port', 'http')).toContain('--port');
    expect(await misuse('serve', '--requirepass-file', join(folder, 'none'))).toContain('ENOENT');
  });

  test("a data folder that can't be written", async () => {
    const file = join(folder, 'file');
    await writeFile(file, '');
    expect(await refusal('serve', '--port', '0', '--data', file)).toContain(file);
  });

  test('a data folder in use by another process', async () => {
    const { dataFolder } = await start();
    expect(await refusal('serve', '--port', '0', '--data', dataFolder)).toContain(dataFolder);
  });

  test('a port in use, without creating a data folder', async () => {
    const other = createServer().listen(0, '127.0.0.1');
    await once(other, 'listening');
    const address = other.address();
    const taken = String(typeof address === 'object' ? address?.port : address);
    const [free, unused] = [String(await findFreePort()), join(folder, 'unused', 'inner')];
    const serveAt = (port: string, peerPort?: string) => {
      const peers = peerPort === undefined ? '' : `1=127.0.0.1:${peerPort}`;
      const cluster = peers === '' ? [] : ['--node-id', '1', '--peers', peers];
      return refusal('serve', '--port', port, '--data', unused, ...cluster);
    };
    expect(await serveAt(taken)).toContain(taken);
    expect(await serveAt(taken, free)).toContain(taken);
    expect(await serveAt('0', taken)).toContain(taken);
    expect(await serveAt(free, free)).toContain(free);
    other.close();
    expect(existsSync(join(folder, 'unused'))).toBe(false);
  });

  test('contradictory flags, without creating a data folder', async () => {
    const unused = join(folder, 'unused');
    const refused = (...flags: string[]) =>
      misuse('serve', '--port', '0', '--data', unused, ...flags);
    const peers = '1=127.0.0.1:17804,2=127.0.0.1:17805';
    expect(await refused('--node-id', '1')).toContain('--peers');
    expect(await refused('--peers', peers)).toContain('--node-id');
    expect(await refused('--node-id', '3', '--peers', peers)).toContain('node 3');
    expect(await refused('--node-id', '1', '--peers', peers, '--peer-port', '1')).toContain('port');
    expect(existsSync(unused)).toBe(false);
  });

  test('an unknown host, without creating a data folder', async () => {
    const unused = join(folder, 'unused');
    const elsewhere = ['--host', 'no-such-host.invalid', '--port', '0', '--data', unused];
    expect(await refusal('serve', ...elsewhere)).toContain('no-such-host');
    expect(existsSync(unused)).toBe(false);
  });

  test('the address of another machine', async () => {
    const elsewhere = ['--host', '192.0.2.1', '--port', '0', '--data', join(folder, 'address')];
    expect(await refusal('serve', ...elsewhere)).toContain('192.0.2.1');
  });

  test('a missing build', async () => {
    const copy = join(folder, 'unbuilt', 'bin', 'fencepost.js');
    await mkdir(join(folder, 'unbuilt', 'bin'), { recursive: true });
    await cp(fencepostCommand, copy);
    const { code, stderr } = await fencepost(['serve'], copy);
    expect({ code, stderr }).toEqual({ code: 1, stderr: expect.stringContaining('npm install') });
  });
});

describe('a running server', () => {
  test('logs its address, data folder and start time in one line', async () => {
    const dataFolder = join(folder, 'ready');
    const first = await start({ dataFolder });
    await runScript(first.port, ['SET a me PX 60000', 'SET b me PX 60000', 'SET c me']);
    await first.stop();
    const second = await start({ dataFolder, args: ['--partitions', '1'] });
    const lines = second.output.split('\n');
    const place = `127\\.0\\.0\\.1:${second.port}, data in ${dataFolder}`;
    const ready = new RegExp(
      `info {2}fencepost [0-9.]+ ready on ${place}, 3 leases recovered, [0-9]+ ms$`,
    );
    expect(lines.filter((line) => ready.test(line))).toHaveLength(1);
  });

  test.for(['SIGTERM', 'SIGINT'] as const)('stops on %s with exit code 0', async (signal) => {
    const server = await start();
    server.signal(signal);
    expect(await server.ended()).toEqual({ code: 0, signal: null });
    expect(server.output).toContain('stopped');
  });

  test('ignores SIGHUP, which is sent when the terminal closes', async () => {
    const server = await start();
    server.signal('SIGHUP');
    await eventually('the signal is logged', 20_000, () =>
      server.output.includes('ignored SIGHUP') ? true : undefined,
    );
    expect(await runScript(server.port, ['PING'])).toBe('+PONG\r\n');
  });

  test('reads --config, and CONFIG REWRITE keeps changes for the next start', async () => {
    const file = join(folder, 'server.conf');
    await writeFile(file, 'maxclients 20\n');
    const options = { args: ['--config', file] };
    const { port } = await start(options);
    const changes = ['CONFIG SET timeout 77', 'CONFIG REWRITE'];
    expect(await runScript(port, changes)).toBe('+OK\r\n+OK\r\n');
    const again = await start(options);
    const reply = await runScript(again.port, ['CONFIG GET maxclients timeout']);
    expect(reply.match(/\b(20|77)\b/g)).toEqual(['20', '77']);
  });

  test('exits with code 0 on SHUTDOWN, without sending a reply', async () => {
    const server = await start();
    expect(await runScript(server.port, ['PING', 'SHUTDOWN NOSAVE'])).toBe('+PONG\r\n<closed>');
    expect(await server.ended()).toEqual({ code: 0, signal: null });
  });

  test('sends pending replies before it stops, and keeps all granted leases', async () => {
    const dataFolder = join(folder, 'answers');
    const server = await start({ dataFolder });
    const lines = Array.from({ length: 500 }, (_, at) => `SET k${at} me NX PX 60000`);
    const socket = connect({ host: '127.0.0.1', port: server.port });
    let received = '';
    socket.setEncoding('latin1').on('data', (chunk) => {
      if (received === '') server.signal('SIGTERM');
      received += String(chunk);
    });
    socket.write(lines.map(requestOf).join(''));
    await once(socket, 'close');
    expect(await server.ended()).toEqual({ code: 0, signal: null });
    const granted = received.split('+OK\r\n').length - 1;
    const again = await start({ dataFolder });
    const left = Number((await runScript(again.port, ['DBSIZE'])).slice(1));
    expect(granted).toBeGreaterThan(0);
    expect(left).toBeGreaterThanOrEqual(granted);
  });

  test("exits immediately on a second signal, even if clients don't read", async () => {
    const server = await start();
    const socket = connect({ host: '127.0.0.1', port: server.port });
    socket.on('error', () => {});
    // The replies have 42 MB, which is more than the socket buffers can hold.
    socket.write(requestOf(`SET k ${'x'.repeat(1_000_000)}`));
    socket.write(requestOf(`MGET ${'k '.repeat(7).trim()}`).repeat(6));
    await once(socket, 'readable');
    await eventually('the reply begins', 20_000, () => (socket.bytesRead > 100 ? true : undefined));
    const again = setInterval(() => server.signal('SIGTERM'), 100);
    const status = await server.ended();
    clearInterval(again);
    socket.destroy();
    expect(status).toEqual({ code: 143, signal: null });
  });

  test('reads settings from environment variables, and the password from a file', async () => {
    const file = join(folder, 'password');
    await writeFile(file, 'secret\n');
    const server = await start({
      env: { FENCEPOST_REQUIREPASS_FILE: file },
    });
    const answers = await runScript(server.port, ['PING', 'AUTH secret', 'PING']);
    expect(answers).toBe('-NOAUTH Authentication required.\r\n+OK\r\n+PONG\r\n');
  });

  test('logs JSON with the log level and the node ID', async () => {
    const dataFolder = join(folder, 'json');
    const json = ['--log-format', 'json'];
    const cluster = ['--node-id', '2', '--peers', `2=127.0.0.1:${await findFreePort()}`];
    const port = await findFreePort();
    const created = runFencepost(['cluster', 'init', '--port', String(port)]);
    for (const args of [[...json, ...cluster], json]) {
      const server = await start({ dataFolder, args, port });
      expect((await created).code).toBe(0);
      const ready = server.output.split('\n').find((line) => line.includes('ready on')) ?? '';
      expect(JSON.parse(ready)).toMatchObject({ level: 'info', node: 2 });
      await server.stop();
    }
  });

  test('logs which client ran an administrative command, even in a script', async () => {
    const server = await start();
    await runScript(server.port, [
      'CLIENT SETNAME deploy',
      'CONFIG SET timeout 100 requirepass secret',
      'MULTI',
      'FLUSHDB',
      'EXEC',
      'EVAL return(redis.call("flushall")) 0',
      'SHUTDOWN',
    ]);
    await server.ended();
    const lines = server.output.split('\n').filter((line) => line.includes('administrative'));
    const commands = lines.map((line) =>
      /command="([^"]*)" client="127.*" user="default" name="deploy"$/.exec(line),
    );
    expect(commands.map((found) => found?.[1])).toEqual([
      'CONFIG SET timeout 100 requirepass ***',
      'FLUSHDB',
      'flushall',
      'SHUTDOWN',
    ]);
    expect(server.output).not.toContain('secret');
  });

  test('listens on several addresses and picks a free port', async () => {
    const server = await start({ args: ['--host', '127.0.0.1,127.0.0.2'] });
    const socket = connect({ host: '127.0.0.2', port: server.port });
    socket.write('PING\r\n');
    const [reply] = await once(socket, 'data');
    expect(String(reply)).toBe('+PONG\r\n');
    socket.destroy();
  });

  const outside = findOutsideAddress();

  test.skipIf(lacks('network'))(
    'accepts only local clients if protected mode is on and no password is set',
    async () => {
      const port = await findFreePort();
      await start({ port, args: ['--host', `127.0.0.1,${outside}`] });
      const ask = async (): Promise<string> => {
        const socket = connect({ host: outside ?? '', port });
        socket.on('error', () => {});
        socket.write('PING\r\n');
        const [reply] = await once(socket, 'data');
        socket.destroy();
        return String(reply);
      };
      expect(await ask()).toMatch(/^-DENIED /);
      await runScript(port, ['CONFIG SET protected-mode no']);
      expect(await ask()).toBe('+PONG\r\n');
      await runScript(port, ['CONFIG SET protected-mode yes requirepass secret']);
      expect(await ask()).toMatch(/^-NOAUTH /);
    },
  );
});

describe('the other subcommands', () => {
  test('--version prints the version, and --help lists the subcommands', async () => {
    expect((await fencepost(['--version'])).stdout).toMatch(/^[0-9]+\.[0-9]+\.[0-9]+\n$/);
    const { code, stdout } = await fencepost(['--help']);
    expect(code).toBe(0);
    for (const name of ['serve', 'repair', 'call']) expect(stdout).toContain(`  ${name} `);
    const help = (await fencepost(['serve', '--help'])).stdout;
    const [common = '', advanced] = help.split('Advanced options:');
    expect(common).toContain('FENCEPOST_PORT');
    expect(common.match(/^ {2}--(?!help)/gm)).toHaveLength(12);
    expect(advanced).toContain('--partitions');
  });

  test('prints one line instead of a stack trace on an old version of Node.js', async () => {
    const preload = join(folder, 'old-node.cjs');
    await writeFile(
      preload,
      "Object.defineProperty(process.versions, 'node', {value: '24.16.0'});",
    );
    const { code, stderr } = await fencepost(['serve'], fencepostCommand, ['--require', preload]);
    expect(stderr).toBe('fencepost: Node.js 26 or newer is required, but this is 24.16.0\n');
    expect(code).toBe(1);
    // Old versions must be able to parse the file, so it can't contain `import` statements or
    // top-level `await`.
    expect(() => new Script(readFileSync(fencepostCommand, 'utf8'))).not.toThrow();
  });

  test('repair finds no damage in an intact folder', async () => {
    const dataFolder = join(folder, 'whole');
    await (await start({ dataFolder })).stop();
    const { code, stdout } = await fencepost(['repair', '--data', dataFolder]);
    expect(code).toBe(0);
    expect(stdout).toContain('No damage found');
  });
});

test('a new data folder is private, and its tokens start just above --tokens-above', async () => {
  const args = ['--tokens-above', '90000000000000'];
  const server = await start({ dataFolder: join(folder, 'tokens-above'), args });
  expect(statSync(server.dataFolder).mode & 0o777).toBe(0o700);
  expect(await askOnce(server, ['KLOCK', 'lock', 'me', '1000'], 30_000)).toBe(90_000_000_000_001);
});

test('each error in a configuration or ACL file has its own line, without a password', async () => {
  const [config, acl] = [join(folder, 'errors.conf'), join(folder, 'errors.acl')];
  await writeFile(config, 'port "1\\n\\x1b2"\nno-such-setting 1\n');
  await writeFile(acl, 'user a on >open sesame\nuser b %X~key\nuser c on (+nope >sesame)\n');
  const linesOf = async (...flags: string[]) => {
    const { code, stderr } = await fencepost(['serve', '--data', join(folder, 'errors'), ...flags]);
    expect([code, stderr.includes('sesame'), stderr.includes('\x1b')]).toEqual([64, false, false]);
    return stderr.trimEnd().split('\n');
  };
  expect(await linesOf('--config', config)).toEqual([
    expect.stringMatching(/^fencepost: .*errors.conf.*1: /),
    expect.stringMatching(/^fencepost: .*unknown setting 'no-such-setting'$/),
  ]);
  expect(await linesOf('--port', '0', '--aclfile', acl)).toEqual([
    expect.stringMatching(/acl:1: Syntax error in rule 3 after the user name: expected a keyword/),
    expect.stringMatching(/acl:2: Syntax error in rule 1 after the user name: expected %R~/),
    expect.stringMatching(/acl:3: Unknown command .*rule 2 after the user name/),
  ]);
});
