#!/usr/bin/env node
/*
 * The part of `redis-cli --raw` that probes need. Unlike `fencepost call`, it exits with 0 after an
 * error reply: Testcontainers for .NET waits for `redis-cli ping`, and never sends a password.
 */
import { connect } from 'node:net';
import { Command } from 'commander';
import Parser from 'redis-parser';

const program = new Command('redis-cli')
  .argument('<command...>')
  .option('-h <host>', 'the address of the server', '127.0.0.1')
  .option('-p <port>', 'the port of the server', process.env.FENCEPOST_PORT)
  .option('-a <password>', 'the password (REDISCLI_AUTH)')
  .option('--raw', 'print replies without quotes, which is the only format')
  .helpOption('--help')
  .passThroughOptions()
  .showHelpAfterError(
    "The redis-cli of Fencepost's test image only sends the command in its arguments, " +
      'and prints one reply. Use a client library for anything else.',
  );

// Testcontainers for Node.js passes `-a PASSWORD` as one argument.
const args = process.argv.slice(2);
if (args[0]?.startsWith('-a ')) args.splice(0, 1, '-a', args[0].slice('-a '.length));
const command = program.parse(args, { from: 'user' }).args;
if (/^([ps]?subscribe|monitor)$/i.test(command[0])) {
  program.error(`error: ${command[0]} has several replies`);
}

const { h: host, p: port, a: password = process.env.REDISCLI_AUTH } = program.opts();
const socket = connect({ host, port });
socket.on('error', ({ message }) => fail(message));
if (password !== undefined) {
  const reply = await send(['AUTH', password]);
  if (reply instanceof Error) console.error(`AUTH failed: ${reply.message}`);
}
// SHUTDOWN has no reply if it succeeds.
const isShutdown = /^shutdown$/i.test(command[0]);
socket.on('end', () => (isShutdown ? process.exit(0) : fail('the server closed the connection')));
print(await send(command));
socket.destroy();

function send(words) {
  const strings = words.map((word) => `$${Buffer.byteLength(word)}\r\n${word}\r\n`);
  socket.write(`*${words.length}\r\n${strings.join('')}`);
  return new Promise((resolve) => {
    const formats = { returnBuffers: true, stringNumbers: true };
    const parser = new Parser({ ...formats, returnReply: resolve, returnError: resolve });
    socket.removeAllListeners('data').on('data', (bytes) => parser.execute(bytes));
  });
}

function print(reply) {
  if (Array.isArray(reply)) return reply.length === 0 ? print('') : reply.forEach(print);
  process.stdout.write(reply instanceof Error ? `${reply.message}\n` : (reply ?? ''));
  process.stdout.write('\n');
}

function fail(reason) {
  console.error(`redis-cli: no reply from ${host}:${port}: ${reason}`);
  process.exit(1);
}
