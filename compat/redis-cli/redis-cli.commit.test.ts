import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { lacks } from '../../test/harness/requirements.ts';
import type { ServerProcess } from '../../test/harness/server-process.ts';
import { listCommands } from '../harness/command-listing.ts';
import { startRecordingProxy } from '../harness/recording-proxy.ts';
import { startTarget } from '../harness/target.ts';
import { findRedisCli, runInteractive, runRedisCli, startRedisCli } from './run-redis-cli.ts';

/* Tests the modes of redis-cli, which send different commands. */

const releaseScript =
  "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

describe.skipIf(lacks('redis-cli'))(findRedisCli() ?? 'redis-cli', () => {
  let server: ServerProcess;

  beforeAll(async () => {
    server = await startTarget();
  });

  beforeEach(async () => {
    await cli('FLUSHALL');
  });

  afterAll(async () => {
    await server.stop();
  });

  /** Runs a command, and formats the reply as in a terminal. */
  async function cli(...args: string[]): Promise<string> {
    return (await runRedisCli(server, ['--no-raw', ...args])).output.trimEnd();
  }

  test('one-shot: acquires, refuses, reads and releases a lock', async () => {
    expect(await cli('SET', 'lock:a', 'me', 'NX', 'PX', '30000')).toBe('OK');
    expect(await cli('SET', 'lock:a', 'you', 'NX', 'PX', '30000')).toBe('(nil)');
    expect(await cli('GET', 'lock:a')).toBe('"me"');
    expect(await cli('EVAL', releaseScript, '1', 'lock:a', 'you')).toBe('(integer) 0');
    expect(await cli('EVAL', releaseScript, '1', 'lock:a', 'me')).toBe('(integer) 1');
    expect(await cli('EXISTS', 'lock:a')).toBe('(integer) 0');
  });

  test('one-shot: an unknown command is an error, and -e sets the exit code', async () => {
    const { code, output, errors } = await runRedisCli(server, ['-e', 'NOSUCH', 'a', 'b']);
    expect(output + errors).toContain(
      "ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b'",
    );
    expect(code).toBe(1);
  });

  test('-3: switches to RESP3 and shows a map and a null', async () => {
    const reply = await runRedisCli(server, ['-3', '--no-raw', 'CONFIG', 'GET', 'maxclients']);
    expect(reply.output).toMatch(/^1# "maxclients" => "\d+"\n$/);
    const missing = await runRedisCli(server, ['-3', '--no-raw', 'GET', 'nothing']);
    expect(missing.output).toBe('(nil)\n');
  });

  test('standard input: runs several commands and a transaction', async () => {
    const lines = 'MULTI\nSET lock:a me\nPEXPIRE lock:a 30000\nEXEC\nGET lock:a\n';
    const { output } = await runRedisCli(server, ['--no-raw'], lines);
    const exec = '1) OK\n2) (integer) 1\n';
    expect(output).toBe(`OK\nQUEUED\nQUEUED\n${exec}"me"\n`);
  });

  test('interactive: uses COMMAND DOCS for its help', async () => {
    const proxy = await startRecordingProxy(server);
    const input = 'SET lock:a me NX\nHELLO 3\nGET lock:a\nhelp PEXPIRE\nexit\n';
    const output = stripVTControlCharacters((await runInteractive(proxy.endpoint, input)).output);
    const sent = listCommands(proxy.recorded());
    await proxy.close();
    expect(sent).toContain('COMMAND DOCS');
    expect(output).toContain('OK');
    expect(output).toContain('3# "proto" => (integer) 3');
    expect(output).toContain('"me"');
    // redis-cli merges the documentation of the server with its own.
    expect(output).toMatch(/PEXPIRE key milliseconds/);
    expect(output).toMatch(/since: 2\.6\.0/);
  });

  test('--pipe: gets one reply per command', async () => {
    const count = 5000;
    const requests = Array.from({ length: count }, (_, index) => {
      const key = `lock:${String(index).padStart(5, '0')}`;
      return `*3\r\n$3\r\nSET\r\n$${key.length}\r\n${key}\r\n$2\r\nme\r\n`;
    });
    const { output, code } = await runRedisCli(server, ['--pipe'], requests.join(''));
    expect(output).toContain(`errors: 0, replies: ${count}`);
    expect(code).toBe(0);
    expect(await cli('DBSIZE')).toBe(`(integer) ${count}`);
  });

  test('--scan: finds only matching keys', async () => {
    await cli('MSET', 'lock:a', '1', 'lock:b', '2', 'other', '3');
    const { output } = await runRedisCli(server, ['--scan', '--pattern', 'lock:*']);
    expect(output.trim().split('\n').sort()).toEqual(['lock:a', 'lock:b']);
  });

  test('--eval: runs a script file with keys and arguments', async () => {
    await cli('SET', 'lock:a', 'me');
    const script = join(server.dataFolder, 'release.lua');
    writeFileSync(script, releaseScript);
    expect(await cli('--eval', script, 'lock:a', ',', 'me')).toBe('(integer) 1');
  });

  test('--bigkeys: scans all keys', async () => {
    await cli('MSET', 'lock:a', '1', 'lock:b', '22');
    const { output } = await runRedisCli(server, ['--bigkeys']);
    expect(output).toContain('Sampled 2 keys in the keyspace!');
    expect(output).toContain('2 strings with 3 bytes');
  });

  test('--stat and --latency: read INFO and measure PING', async () => {
    const stat = startRedisCli(server, ['--stat', '-i', '0.01']);
    // Keys, memory, clients, blocked clients, requests (with the rate since the last row),
    // connections.
    await stat.waitFor(/\n\d+ +[\d.]+[KMG] +\d+ +\d+ +\d+ \(\+\d+\) +\d+/);
    stat.kill();
    const latency = await runRedisCli(server, ['--latency', '-i', '0.2', '--raw']);
    expect(latency.output).toMatch(/^\d+ [\d.]+ [\d.]+ \d+/);
  });

  test('SUBSCRIBE: prints published messages', async () => {
    const subscriber = startRedisCli(server, ['SUBSCRIBE', 'released']);
    await subscriber.waitFor(/subscribe\nreleased\n1\n/);
    expect(await cli('PUBLISH', 'released', 'lock:a')).toBe('(integer) 1');
    await subscriber.waitFor(/message\nreleased\nlock:a\n/);
    subscriber.kill();
  });

  test('sends the commands in commands.txt', async () => {
    const recorded = await recordModes(server);
    const file = new URL('./commands.txt', import.meta.url);
    if (process.env.COMPAT_RECORD === '1') {
      writeFileSync(file, recorded);
    }
    expect(recorded).toBe(readFileSync(file, 'utf8'));
  });
});

async function recordModes(server: ServerProcess): Promise<string> {
  const proxy = await startRecordingProxy(server);
  const set = '*3\r\n$3\r\nSET\r\n$6\r\nlock:a\r\n$2\r\nme\r\n';
  try {
    proxy.startPhase('one-shot');
    await runRedisCli(proxy.endpoint, ['GET', 'lock:a']);
    proxy.startPhase('-3');
    await runRedisCli(proxy.endpoint, ['-3', 'GET', 'lock:a']);
    proxy.startPhase('--pipe');
    await runRedisCli(proxy.endpoint, ['--pipe'], set);
    proxy.startPhase('--scan');
    await runRedisCli(proxy.endpoint, ['--scan', '--pattern', 'lock:*']);
    proxy.startPhase('interactive');
    await runInteractive(proxy.endpoint, 'GET lock:a\nexit\n');
    return listCommands(proxy.recorded());
  } finally {
    await proxy.close();
  }
}
