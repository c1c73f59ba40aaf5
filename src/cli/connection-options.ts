import { readFileSync } from 'node:fs';
import type { ConnectionOptions } from 'node:tls';
import { type Command, Help, InvalidArgumentError, Option } from 'commander';
import { splitAddress } from '../base/address.ts';
import { FencepostError } from '../base/errors.ts';
import { quoteForShell } from '../base/shell-quoting.ts';
import { parseRedisUrl } from '../client/options/redis-url.ts';
import {
  type ClientOptions,
  readSettings as readClientSettings,
  splitNodes,
} from '../client/options/settings.ts';
import { Config, readSettings } from '../config/config.ts';
import { chosenSettings, variableOf } from '../config/config-table.ts';
import { refuseMisspeltVariables } from '../config/misspelt-variables.ts';
import { parseTlsFiles } from '../config/pem-files.ts';
import { forFlag } from '../config/secret-files.ts';
import { findVariable } from '../config/service-links.ts';
import { findMilliseconds } from './duration.ts';
import { remarkOnPassword, writeError } from './exit-codes.ts';
import type { CallOptions } from './send-command.ts';

/** The values of options, as commander returns them. */
export type Texts = Readonly<Record<string, string | undefined>>;

/**
 * Adds the options that every command has for its connection.
 *
 * @param usesVariables false for another server, to which Fencepost's variables don't apply
 */
export function withConnectionOptions(
  command: Command,
  { timeout, usesVariables = true }: { timeout?: string; usesVariables?: boolean } = {},
): Command {
  const option = (flags: string, summary: string, variable?: string) =>
    new Option(flags, usesVariables && variable ? `${summary} (${variable})` : summary);
  const fileOption = (name: string, summary: string) => {
    const file = new Option(`--${name} <file>`, `connect with TLS, and ${summary}`);
    return usesVariables ? file.env(`FENCEPOST_${name.toUpperCase()}`) : file;
  };
  const addNodes = (text: string, others: readonly string[] = []) => {
    const nodes = splitNodes(text);
    if (nodes.length === 0) throw new InvalidArgumentError('It must be HOST:PORT or a URL.');
    return [...others, ...nodes];
  };
  const options = [
    option(
      '--node <host:port>',
      'the address or URL of a node; repeat the option for more nodes',
      'FENCEPOST_NODES',
    ).argParser(addNodes),
    option(
      '--url <url>',
      'the server as `redis://[user:password@]host:port[/db]`, or with `rediss://` for TLS; ' +
        'also `-u`',
    ),
    option(
      '--host <address>',
      'the address of the server; also `-h`',
      'FENCEPOST_HOST, default 127.0.0.1',
    ),
    option('--port <number>', 'the port of the server; also `-p`', 'FENCEPOST_PORT, default 7379'),
    option('--db <number>', 'the number of the database, which is 0 by default').argParser(
      parseDatabase,
    ),
    option('--user <name>', 'the user to log in as', 'FENCEPOST_USER'),
    option(
      '--requirepass-file <file>',
      'a file that contains the password',
      'FENCEPOST_REQUIREPASS_FILE',
    ),
    option('-a <password>', 'the password itself, which other users can see').conflicts(
      'requirepassFile',
    ),
    option('--tls', 'connect with TLS', 'FENCEPOST_TLS=yes').preset('yes'),
    fileOption('cacert', 'trust the certificate authority in this file'),
    fileOption('cert', 'present this client certificate'),
    fileOption('key', 'use this private key for the client certificate'),
    option('--sni <name>', "connect with TLS, and use this name instead of the host's"),
    option(
      '--timeout <duration>',
      'how long to wait for a reply, in ms unless you add a unit',
    ).default(timeout),
  ];
  const hasDatabase = ![command, command.parent].some((it) => coverAll.has(it?.name() ?? ''));
  for (const each of options) {
    if (hasDatabase || each.long !== '--db') command.addOption(each.helpGroup(connectionHeading));
  }
  return command.configureHelp({ groupItems: groupWithConnectionLast });
}

/** These commands cover all databases, so `--db` would have no effect. */
const coverAll: ReadonlySet<string> = new Set(['backup', 'check', 'cluster', 'doctor']);

const connectionHeading = 'Connection options:';

/** Commander orders the groups by their first options, but a command's own matter most. */
function groupWithConnectionLast<Item extends Command | Option>(
  all: Item[],
  visible: Item[],
  headingOf: (item: Item) => string,
): Map<string, Item[]> {
  const own = [...all, ...visible].filter((item) => headingOf(item) !== connectionHeading);
  return new Help().groupItems(own, visible, headingOf);
}

/** Adds the options of commands that use `FencepostClient`, which needs only one working node. */
export function withClientOptions(command: Command): Command {
  return withConnectionOptions(command).option('--json', 'print the result as JSON');
}

/** The options that choose a server and log in to it. */
export const serverFlags = /^--(node|url|host|port|user|requirepass-file|tls|cacert|cert|key|sni)$/;

/**
 * Returns the options for the server that the user has typed, as a suffix for a suggested command,
 * which would otherwise go to another server. A URL loses its password and its database.
 */
export function serverSuffixOf(command: Command): string {
  const words = command.options.flatMap((option) => {
    const { long = '', required } = option;
    const name = option.attributeName();
    if (!serverFlags.test(long) || command.getOptionValueSource(name) !== 'cli') return [];
    if (!required) return [long];
    return [command.getOptionValue(name)].flat().map((value: string) => {
      const isAddress = long === '--node' || long === '--url';
      const text = isAddress ? withoutSecrets(value) : value;
      return `${long} ${quoteForShell(text)}`;
    });
  });
  return words.map((word) => ` ${word}`).join('');
}

function withoutSecrets(address: string): string {
  const [, scheme = '', rest = ''] = /^(\w+:\/\/)?(?:.*@)?(.*)$/s.exec(address) ?? [];
  return scheme + rest.replace(/[/?].*/s, '');
}

function parseDatabase(text: string): number {
  if (/^\d{1,9}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('It must be a number.');
}

/** If one of these is misspelt, a command would succeed on the default server. */
const addressVariables = ['FENCEPOST_NODES', 'FENCEPOST_HOST', 'FENCEPOST_PORT'].map(
  (name) => [name, name] as const,
);

const tlsVariable = 'FENCEPOST_TLS';

export interface TlsFlags {
  readonly tls?: string | undefined;
  readonly cacert?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly sni?: string | undefined;
}

/** The values of these options. */
export interface ClientFlags extends TlsFlags {
  readonly node?: readonly string[] | undefined;
  readonly url?: string | undefined;
  readonly host?: string | undefined;
  readonly port?: string | undefined;
  readonly user?: string | undefined;
  readonly requirepassFile?: string | undefined;
  /** The password in `-a`. */
  readonly a?: string | undefined;
  readonly db?: number | undefined;
  readonly timeout?: string | undefined;
  readonly json?: boolean | undefined;
}

/**
 * Flags take precedence over variables, and so does the login in a URL.
 *
 * @param nodesVariable the nodes to use if no flag names a server
 * @throws FencepostError if an option or variable is invalid
 */
export function clientOptions(
  flags: ClientFlags,
  nodesVariable = process.env.FENCEPOST_NODES ?? '',
): ClientOptions {
  const { host, port, timeout } = flags;
  const listed = listedNodes(flags);
  const hasAddress = listed.length > 0 || Boolean(host || port);
  const nodes = hasAddress ? listed : splitNodes(nodesVariable);
  if (!hasAddress && nodes.length === 0) refuseMisspeltVariables(process.env, addressVariables);
  const urls = nodes.filter((node) => node.includes('://')).map(parseRedisUrl);
  const withPort = (node: string) =>
    /(^|:)\d+(\/\d+)?$|:\/\//.test(node) ? node : `${node}:${ownPort(flags)}`;
  const usesOwnPassword = flags.requirepassFile !== undefined || !urls.some((url) => url.password);
  const userVariable = urls.some((url) => url.username) ? undefined : process.env.FENCEPOST_USER;
  return {
    ...(nodes.length > 0
      ? { nodes: nodes.map(withPort), host, port }
      : { host: reachableHost(ownSettings({ host }).hosts), port: ownPort(flags) }),
    username: flags.user ?? userVariable,
    password: flags.a ?? (usesOwnPassword ? ownPassword(flags) : undefined),
    database: flags.db,
    tls: tlsOptions(flags),
    timeoutMs: timeout === undefined ? undefined : millisecondsOf(timeout),
  };
}

/**
 * Returns the addresses and URLs in `--node` and `--url`.
 *
 * @throws FencepostError if a flag has the value of another one
 */
export function listedNodes({ node = [], url, host, port }: ClientFlags): readonly string[] {
  const fail = (problem: string) => new FencepostError('BAD_OPTION', problem);
  if (/@|\/\//.test(`${host} ${port}`)) throw fail('use --url for a URL, not --host or --port');
  if (url === undefined) return node;
  if (node.length > 0) throw fail("--url can't be combined with --node");
  return [url];
}

/**
 * Returns the options of commands that connect to one server. On a server's machine, its own
 * variables take precedence over `FENCEPOST_NODES`.
 *
 * @throws FencepostError if an option or variable is invalid
 */
export function serverOptions(flags: ClientFlags): CallOptions {
  const { env } = process;
  const isServer = env.FENCEPOST_HOST || findVariable(env, 'FENCEPOST_PORT');
  const options = clientOptions(flags, isServer ? '' : env.FENCEPOST_NODES);
  return callOptionsOf(options, flags);
}

/** @throws FencepostError if the options contradict each other */
export function callOptionsOf(options: ClientOptions, { timeout }: ClientFlags): CallOptions {
  const { addresses, loginOf } = readClientSettings(options, '');
  return {
    nodes: addresses.map((address) => ({ ...splitAddress(address), login: loginOf(address) })),
    output: process.stdout,
    writeError,
    timeoutMs: millisecondsOf(timeout),
  };
}

function ownPort({ port }: ClientFlags): number {
  return ownSettings({ port }).number('port');
}

function ownPassword({ requirepassFile: file }: ClientFlags): string {
  // A password file given on the command line overrides a password in the environment.
  const inVariable = file === undefined && { requirepass: undefined };
  const flags = { ...inVariable, 'requirepass-file': file };
  return ownSettings(flags, remarkOnPassword).text('requirepass');
}

/**
 * Reads some settings of the server that this environment configures. The others aren't validated,
 * because the command doesn't use them.
 *
 * @param flags the settings to read; undefined for those whose variable applies
 */
export function ownSettings(flags: Texts, warn: (message: string) => void = () => {}): Config {
  const variables = chosenSettings.filter(({ flag }) => flag in flags).map(variableOf);
  const environment = Object.fromEntries(variables.map((name) => [name, process.env[name]]));
  const readFile = (path: string) => readFileSync(path);
  return new Config(readSettings({ flags, environment, readFile, warn }));
}

/**
 * A file implies `--tls`: otherwise, the password would be sent in plain text.
 *
 * @throws FencepostError if a file can't be read, or the variable is invalid
 */
function tlsOptions(flags: TlsFlags): ConnectionOptions | undefined {
  const { tls, cacert, cert, key, sni } = flags;
  const impliesTls = [cacert, cert, key, sni].some((value) => value !== undefined);
  const choice = tls ?? process.env[tlsVariable] ?? (impliesTls ? 'yes' : 'no');
  if (!/^(yes|no)$/i.test(choice)) {
    const problem = `argument must be 'yes' or 'no', got '${choice}'`;
    throw new FencepostError('BAD_OPTION', `${tlsVariable}: ${problem}`);
  }
  if (choice.toLowerCase() === 'no') {
    if (!impliesTls) return undefined;
    const problem = `${tlsVariable} is 'no', but --cacert, --cert, --key and --sni need TLS`;
    throw new FencepostError('BAD_OPTION', problem);
  }
  return readTlsFiles(flags);
}

/** @throws FencepostError if a file can't be read or used */
export function readTlsFiles({ cacert, cert, key, sni }: TlsFlags): ConnectionOptions {
  const read = (path: string | undefined) => {
    try {
      return path === undefined ? undefined : { path, content: readFileSync(path) };
    } catch (cause) {
      throw new FencepostError('BAD_OPTION', `cannot read the certificate ${path}`, cause);
    }
  };
  const files = { ca: read(cacert), cert: read(cert), key: read(key) };
  return { ...forFlag('TLS', () => parseTlsFiles(files)), ...(sni && { servername: sni }) };
}

/**
 * Returns the address to connect to, given the addresses that the server listens on. Prefers
 * loopback, because a server without a password rejects other connections.
 */
export function reachableHost(listed: readonly string[]): string {
  const hosts = listed.map((address) => {
    const host = address.replace(/^-/, '');
    if (host === '*' || host === '0.0.0.0') return '127.0.0.1';
    return host === '::' ? '::1' : host;
  });
  return hosts.find((host) => /^(127\.|::1$|localhost$)/.test(host)) ?? hosts[0] ?? '127.0.0.1';
}

/** @throws FencepostError if the value of `--timeout` isn't a duration */
function millisecondsOf(text = ''): number {
  const timeoutMs = findMilliseconds(text);
  if (timeoutMs !== undefined) return timeoutMs;
  const problem = `argument must be a number, got '${text}'; a unit as in 1.5s is optional`;
  throw new FencepostError('BAD_OPTION', `--timeout: ${problem}`);
}
