#!/usr/bin/env node
/*
 * `redis-server [FILE] [--NAME VALUE...]...` for the test image. The server runs in this process,
 * so it receives the container's signals and determines its exit code.
 */
import { readFileSync, statSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { FencepostError } from '../../dist/base/errors.js';
import { quoteText } from '../../dist/base/lossless-text.js';
import { reportFailure } from '../../dist/cli/exit-codes.js';
import { serve } from '../../dist/cli/operate/serve.js';
import { hidePasswords } from '../../dist/cli/process-title.js';
import { sendCommand } from '../../dist/cli/send-command.js';
import { Config, readSettings } from '../../dist/config/config.js';
import { readConfigFile } from '../../dist/config/config-file.js';
import { findSetting } from '../../dist/config/config-table.js';

const readyPollMs = 10;

hidePasswords();
// The server keeps running even if it can no longer write its log.
process.stderr.on('error', () => {});
process.exit(await main(process.argv.slice(2)).catch(reportFailure));

async function main(args) {
  const sources = { flags: flagsOf(args), environment: process.env };
  const config = new Config(readSettings({ ...sources, readFile: readFileSync }));
  becomeOwnerOf(config.text('dir'));
  return await serve({
    ...sources,
    writeLine: (line) => process.stderr.write(line),
    // If this rejects, `serve` ends the process.
    onStarted: (server) => void announce(server, config),
  });
}

/** The file's settings become flags too, because the image's variables would override them. */
function flagsOf(args) {
  const file = args[0]?.startsWith('-') ? undefined : args[0];
  const parts =
    file === undefined
      ? [readOptions(args)]
      : [readConfigFile(file, readFileSync), readOptions(args.slice(1))];
  const values = new Map(parts.flatMap((part) => [...part.values]));
  const hasSocket = parts.some(({ ignored }) => ignored.has('unixsocket'));
  if (hasSocket && values.get('port') === '0' && !Number(values.get('tls-port'))) {
    const problem = "'unixsocket' is not supported, and 'port 0' would open a random TCP port";
    throw new FencepostError('BAD_OPTION', `${problem}; choose a port`);
  }
  const flags = [...values].map(([name, value]) => [findSetting(name).flag, value]);
  return { ...Object.fromEntries(flags), config: file };
}

/** Reads each option as a line of a configuration file, as Redis does. */
function readOptions(args) {
  const source = 'the options of redis-server';
  // Testcontainers for Node.js puts a name and its value into one argument, so that isn't quoted.
  const text = args.map((arg) => (arg.startsWith('--') ? `\n${arg}` : quoteText(arg))).join(' ');
  const readFile = (path) => (path === source ? text.trimStart() : readFileSync(path));
  const { values, ignored, warnings } = readConfigFile(source, readFile);
  for (const warning of warnings) console.log(`# ${warning}`);
  if (ignored.size > 0) {
    console.log(`# Ignoring options that have no meaning here: ${[...ignored].join(', ')}`);
  }
  return { values, ignored };
}

/** A test may mount a folder of any user, and must be able to delete the server's files later. */
function becomeOwnerOf(folder) {
  const owner = statSync(folder, { throwIfNoEntry: false });
  if (owner === undefined || process.getuid() !== 0) return;
  process.setgid(owner.gid);
  process.setuid(owner.uid);
}

/** Prints at every log level, because Testcontainers waits for the last line. Go needs the `*`. */
async function announce(server, config) {
  while (!server.isReady()) await sleep(readyPollMs);
  const port = await findOpenPort(server, config);
  if (port !== undefined) {
    console.log(`# Only for tests: this server is open to everyone who can reach port ${port}`);
  }
  console.log('* Ready to accept connections');
}

/** Asks the server, because the users in an ACL file or the data folder may have passwords too. */
async function findOpenPort({ addresses }, config) {
  const needsCertificate = config.text('tls-auth-clients') === 'yes';
  const address = addresses.find(({ isTls }) => !(isTls && needsCertificate));
  if (address === undefined || config.yes('protected-mode')) return undefined;
  const login = address.isTls ? { tls: { rejectUnauthorized: false } } : {};
  const nodes = [{ ...address, login }];
  const { ok } = await sendCommand(['PING'], { nodes, timeoutMs: 0, writeError: () => {} });
  return ok ? address.port : undefined;
}
