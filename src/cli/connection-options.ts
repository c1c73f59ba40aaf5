import { readFileSync } from 'node:fs';
import type { ConnectionOptions } from 'node:tls';
import { type Command, Option } from 'commander';
import { splitAddress } from '../base/address.ts';
import { FencepostError } from '../base/errors.ts';
import type { ClientOptions } from '../client/client.ts';
import { Config, readSettings } from '../server/config.ts';
import { variableOf } from '../server/config-table.ts';
import { parseTlsFiles } from '../server/pem-files.ts';
import { forFlag } from '../server/secret-files.ts';
import type { CallOptions, ServerAddress } from './call.ts';
import { writeError, writeUsageError } from './exit-codes.ts';

/** The values of options, as commander returns them. */
export type Texts = Readonly<Record<string, string | undefined>>;

const passwordFlags = ['requirepass', 'requirepass-file'] as const;

/** Adds the options of commands that connect to one server. */
export function withServerOptions(command: Command, timeoutMs: string): Command {
  return withTlsOptions(command)
    .configureOutput({
      outputError: (text) =>
        writeUsageError(text.replace(/unknown option '--node'/, '$&: use --host and --port')),
    })
    .option(
      '--host <address>',
      'address of the server (FENCEPOST_HOST, else the first of FENCEPOST_NODES that works)',
    )
    .option('--port <number>', 'port of the server (FENCEPOST_PORT, default 7379)')
    .addOption(userOption())
    .addOption(passwordOption())
    .option('--timeout <ms>', 'how long to wait for the reply', timeoutMs);
}

/** Adds the options of commands that use `FencepostClient`, which needs only one working node. */
export function withClientOptions(command: Command): Command {
  return withTlsOptions(command)
    .addOption(
      new Option('--node <host:port>', 'a node of the cluster; repeat the option for each node')
        .argParser((text, others: readonly string[]) => [...others, ...splitNodes(text)])
        .env('FENCEPOST_NODES')
        .default([], '127.0.0.1:7379'),
    )
    .addOption(userOption())
    .addOption(passwordOption())
    .option('--json', 'print JSON');
}

function splitNodes(text: string): readonly string[] {
  return text.split(',').flatMap((address) => address.trim() || []);
}

/** Adds the options of redis-cli for TLS. */
function withTlsOptions(command: Command): Command {
  const fileOption = (name: string, summary: string) =>
    new Option(`--${name} <file>`, summary).env(`FENCEPOST_${name.toUpperCase()}`);
  return command
    .addOption(new Option('--tls', 'connect with TLS (FENCEPOST_TLS=yes)').preset('yes'))
    .addOption(fileOption('cacert', 'use TLS, with the authority that issued the certificates'))
    .addOption(fileOption('cert', 'use TLS, with this certificate to log in'))
    .addOption(fileOption('key', 'use TLS, with this key of the certificate'));
}

function userOption(): Option {
  return new Option('--user <name>', 'user to log in as').env('FENCEPOST_USER');
}

function passwordOption(): Option {
  const summary = 'file whose first line is the password (FENCEPOST_REQUIREPASS_FILE)';
  return new Option('--requirepass-file <file>', summary);
}

const tlsVariable = 'FENCEPOST_TLS';

export interface TlsFlags {
  readonly tls?: string | undefined;
  readonly cacert?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/** The values of these options. */
export interface ClientFlags extends TlsFlags {
  readonly node: readonly string[];
  readonly user?: string;
  readonly requirepassFile?: string;
  readonly db?: number;
  readonly json?: boolean;
}

/** @throws FencepostError if an option or variable is invalid */
export function clientOptions(options: ClientFlags): ClientOptions {
  const { node, user, requirepassFile, db: database, ...flags } = options;
  const { host, port, password } = ownServerOptions({ requirepassFile, timeout: '0' });
  const nodes = node.map((address) => (/:\d+$/.test(address) ? address : `${address}:${port}`));
  const own = `${host.includes(':') ? `[${host}]` : host}:${port}`;
  const tls = tlsOptions(flags);
  return { nodes: nodes.length > 0 ? nodes : [own], username: user, password, database, tls };
}

/**
 * Without another address, returns the nodes that the commands for locks use.
 *
 * @throws FencepostError if an option or variable is invalid
 */
export function serverOptions(options: Texts): CallOptions {
  const { host: ownHost, port: ownPort, ...common } = ownServerOptions(options);
  const { host, port } = options;
  const { FENCEPOST_HOST, FENCEPOST_PORT, FENCEPOST_NODES = '' } = process.env;
  const hasAddress = [host, port, FENCEPOST_HOST, FENCEPOST_PORT].some(Boolean);
  const nodes = hasAddress ? [] : splitNodes(FENCEPOST_NODES).map(splitAddress);
  return { ...common, nodes: nodes.length > 0 ? nodes : [{ host: ownHost, port: ownPort }] };
}

/** Returns the address and login of the server that this environment configures. */
function ownServerOptions(options: Texts): Omit<CallOptions, 'nodes'> & ServerAddress {
  const { host, port, user, requirepassFile, timeout } = options;
  const flags = { host, port, 'requirepass-file': requirepassFile };
  // A password file given on the command line overrides a password in the environment.
  const names = ['host', 'port', ...(requirepassFile === undefined ? passwordFlags : [])] as const;
  const variables = names.map((flag) => variableOf({ flag }));
  const environment = Object.fromEntries(variables.map((name) => [name, process.env[name]]));
  const readFile = (path: string) => readFileSync(path);
  const config = new Config(readSettings({ flags, environment, readFile }));
  return {
    host: reachableHost(config.hosts),
    port: config.number('port'),
    user,
    password: config.text('requirepass'),
    tls: tlsOptions(options),
    output: process.stdout,
    writeError,
    timeoutMs: millisecondsOf(timeout),
  };
}

/**
 * A file implies `--tls`: otherwise, the password would be sent in plain text.
 *
 * @throws FencepostError if a file can't be read, or the variable is invalid
 */
function tlsOptions({ tls, cacert, cert, key }: TlsFlags): ConnectionOptions | undefined {
  const hasFile = [cacert, cert, key].some((path) => path !== undefined);
  const choice = tls ?? process.env[tlsVariable] ?? (hasFile ? 'yes' : 'no');
  if (!/^(yes|no)$/i.test(choice)) {
    const problem = `argument must be 'yes' or 'no', got '${choice}'`;
    throw new FencepostError('BAD_OPTION', `${tlsVariable}: ${problem}`);
  }
  if (choice.toLowerCase() === 'no') {
    if (!hasFile) return undefined;
    const problem = `${tlsVariable} is 'no', but --cacert, --cert and --key need TLS`;
    throw new FencepostError('BAD_OPTION', problem);
  }
  return readTlsFiles({ cacert, cert, key });
}

/** @throws FencepostError if a file can't be read */
export function readTlsFiles({ cacert, cert, key }: TlsFlags): ConnectionOptions {
  const read = (path: string | undefined) => {
    try {
      return path === undefined ? undefined : { path, content: readFileSync(path) };
    } catch (cause) {
      throw new FencepostError('BAD_OPTION', `cannot read the certificate ${path}`, cause);
    }
  };
  const files = { ca: read(cacert), cert: read(cert), key: read(key) };
  return forFlag('TLS', () => parseTlsFiles(files));
}

/**
 * Returns the address to connect to, given the addresses that the server listens on. Prefers
 * loopback, because a server without a password rejects other connections.
 */
function reachableHost(listed: readonly string[]): string {
  const hosts = listed.map((address) => {
    const host = address.replace(/^-/, '');
    if (host === '*' || host === '0.0.0.0') return '127.0.0.1';
    return host === '::' ? '::1' : host;
  });
  return hosts.find((host) => /^(127\.|::1$|localhost$)/.test(host)) ?? hosts[0] ?? '127.0.0.1';
}

/** @throws FencepostError if the value of `--timeout` isn't a number */
export function millisecondsOf(text = ''): number {
  if (/^[0-9]{1,9}$/.test(text)) return Number(text);
  throw new FencepostError('BAD_OPTION', `--timeout: argument must be a number, got '${text}'`);
}
