import { joinAddress, splitAddress, withoutBrackets } from '../../base/address.ts';
import type { Login } from '../connection/connection.ts';
import { type IoredisConnection, isIoredis, readIoredis } from './ioredis-options.ts';
import type { TlsOptions } from './ioredis-types.ts';
import {
  type Bytes,
  badOption,
  readFlag,
  readMs,
  readObject,
  readOptions,
  readText,
  readWhole,
  type Values,
} from './option-values.ts';
import { isPort, parseRedisUrl } from './redis-url.ts';

/** The address of a node, and the login if it differs from that of the client. */
export interface NodeOptions {
  readonly host?: string | undefined;
  readonly port?: number | string | undefined;
  readonly username?: string | undefined;
  readonly password?: string | undefined;
  readonly db?: number | string | undefined;
  /** The options of `tls.connect`, such as `ca`, `cert` and `key`. Without it, TLS is off. */
  readonly tls?: TlsOptions | boolean | undefined;
  /** 4 or 6: the IP version for host names. */
  readonly family?: number | undefined;
}

type NatTarget = { readonly host: string; readonly port: number };

/** Options that ioredis has too mean the same here. */
export interface ClientOptions extends NodeOptions {
  /**
   * The `host:port` or URL of one or more nodes. The client finds the others, but needs one that
   * works to start with. The default is `127.0.0.1:7379`.
   */
  readonly nodes?: readonly (string | NodeOptions)[] | string | undefined;
  /** `redis://user:password@host:port/database`, or `rediss://` for TLS. */
  readonly url?: string | undefined;
  /** A Unix socket. */
  readonly path?: string | undefined;
  /** The database number, as for `SELECT`; the same as `db`. The default is 0. */
  readonly database?: number | string | undefined;
  /** Precedes the name of every lock and key on the server. */
  readonly keyPrefix?: Bytes | undefined;
  /** Translates the `host:port` that a node announces. */
  readonly natMap?:
    | Readonly<Record<string, NatTarget>>
    | ((address: string) => NatTarget | null | undefined)
    | undefined;
  /**
   * Shown to operators, by default the host name and process id. With `sentinels`, it is the name
   * of the master instead.
   */
  readonly name?: string | undefined;
  /** How long to wait for a reply, except during `waitMs`. The default is 5,000. */
  readonly timeoutMs?: number | undefined;
  readonly sentinels?: readonly (string | NodeOptions)[] | undefined;
  readonly sentinelUsername?: string | undefined;
  readonly sentinelPassword?: string | undefined;
  readonly sentinelTLS?: TlsOptions | boolean | undefined;
  readonly enableTLSForSentinelMode?: boolean | undefined;
}

/** The options of a client, checked and in one spelling. */
export interface Settings {
  /** The `host:port` of nodes or Sentinels, or the path of a socket. */
  readonly addresses: readonly string[];
  /** Returns how to connect to one of these addresses, or to one that a node announces. */
  readonly loginOf: (address: string) => Login;
  /** Returns the address at which an announced `host:port` can be reached. */
  readonly translate: (address: string) => string;
  readonly keyPrefix: string;
  readonly name: string;
  readonly timeoutMs: number | undefined;
}

/** @throws FencepostError BAD_OPTION if an option is invalid, or contradicts another one */
export function readSettings(
  given: ClientOptions | IoredisConnection | string | URL,
  defaultName: string,
): Settings {
  const options = readOptions(plainOptionsOf(given), clientReaders, 'FencepostClient');
  const nodes = listNodes(options);
  const database = agree('database', [options, { db: options.database }, ...nodes], 'db');
  const name = (options.sentinels === undefined ? options.name : undefined) ?? defaultName;
  const natMap = options.natMap ?? (() => undefined);
  const common = { database, name, family: options.family };
  // All nodes of a cluster have the same users, so one login in the list is enough.
  const sharing = options.sentinels === undefined ? [options, ...nodes] : [options];
  const shared: Login = {
    ...common,
    username: sharing.find(({ username }) => username !== undefined)?.username,
    password: sharing.find(({ password }) => password !== undefined)?.password,
    tls: sharing.find(({ tls }) => tls)?.tls || undefined,
  };
  const logins = new Map<string, Login>();
  if (options.path !== undefined) logins.set(options.path, { ...shared, path: options.path });
  for (const node of nodes) {
    const isSentinel = options.sentinels !== undefined;
    const port = agree('port', [node, options], 'port') ?? node.defaultPort;
    const host = agree('host', [node, options], 'host') ?? '127.0.0.1';
    logins.set(
      joinAddress(host, port ?? (isSentinel ? sentinelPort : fencepostPort)),
      isSentinel
        ? { ...shared, sentinel: { ...sentinelOf(node, options), natMap } }
        : loginOfNode(node, options, shared),
    );
  }
  return {
    addresses: [...logins.keys()],
    loginOf: (address) => logins.get(address) ?? shared,
    translate: (address) => {
      const target = natMap(address);
      return target === undefined ? address : joinAddress(target.host, target.port);
    },
    keyPrefix: options.keyPrefix ?? '',
    name,
    timeoutMs: options.timeoutMs,
  };
}

/** Splits a list of addresses and URLs at its commas, except for those in a password. */
export function splitNodes(text: string): readonly string[] {
  return text
    .split(/,(?=\s*[a-z]+:\/\/)/i)
    .flatMap((part) => (part.includes('?') ? [part] : part.split(/,(?!.*@)/s)))
    .flatMap((node) => node.trim() || []);
}

const fencepostPort = 7379;

/** The port of a URL that has none, as in every Redis library. */
export const redisPort = 6379;

const sentinelPort = 26379;

const nodeReaders = {
  host: readHost,
  port: readPort,
  username: readLogin,
  password: readLogin,
  db: readWhole,
  tls: readTls,
  family: readWhole,
};

type Node = { readonly [Name in keyof NodeValues]?: NodeValues[Name] | undefined };

type NodeValues = Values<typeof nodeReaders> & { readonly defaultPort?: number };

const clientReaders = {
  ...nodeReaders,
  nodes: readNodes,
  url: readNode,
  path: readPath,
  database: readWhole,
  keyPrefix: readText,
  natMap: readNatMap,
  name: readText,
  timeoutMs: (value: unknown, what: string) => readMs(value, what) || Number.POSITIVE_INFINITY,
  sentinels: readNodes,
  sentinelUsername: readLogin,
  sentinelPassword: readLogin,
  sentinelTLS: readTls,
  enableTLSForSentinelMode: readFlag,
};

type Options = Values<typeof clientReaders>;

function plainOptionsOf(given: ClientOptions | IoredisConnection | string | URL): object {
  if (typeof given === 'string') return given.startsWith('/') ? { path: given } : { nodes: given };
  if (given instanceof URL) return { url: given.href };
  const object = readObject(given, 'the argument of FencepostClient');
  return isIoredis(object) ? readIoredis(object) : object;
}

/** Returns the nodes or Sentinels; none for a socket. */
function listNodes(options: Options): readonly Node[] {
  const { nodes, url, path, sentinels, tls, enableTLSForSentinelMode } = options;
  const sources = (['nodes', 'url', 'path', 'sentinels'] as const).filter((name) => options[name]);
  const hasHost = options.host !== undefined || options.port !== undefined;
  const [first, second] = [...sources, ...(hasHost && (path || sentinels) ? ['host or port'] : [])];
  if (second !== undefined) throw badOption(`${first} can't be combined with ${second}`);
  if (sentinels === undefined) {
    const stray = Object.keys(options).find(
      (name) => /^sentinel/.test(name) && Reflect.get(options, name),
    );
    if (stray !== undefined) throw badOption(`${stray} requires sentinels`);
  } else if (tls && enableTLSForSentinelMode === false) {
    throw badOption("tls can't be combined with enableTLSForSentinelMode: false");
  }
  return path === undefined ? (nodes ?? sentinels ?? [url ?? {}]) : [];
}

function loginOfNode(node: Node, options: Options, shared: Login): Login {
  if (node.tls && options.tls === false) throw badOption('tls is off, but an address requires it');
  // `rediss://` only turns TLS on.
  const tls = node.tls === undefined ? shared.tls : node.tls && { ...options.tls, ...node.tls };
  return {
    ...shared,
    username: agree('username', [node, options], 'username') ?? shared.username,
    password: agree('password', [node, options], 'password') ?? shared.password,
    tls: tls || undefined,
    family: node.family ?? shared.family,
  };
}

function sentinelOf(node: Node, options: Options) {
  const { name, sentinelUsername: username, sentinelPassword: password, sentinelTLS } = options;
  if (name === undefined) throw badOption('sentinels requires name, the name of the master');
  return {
    master: name,
    username: agree('username of a Sentinel', [node, { username }], 'username'),
    password: agree('password of a Sentinel', [node, { password }], 'password'),
    tls: sentinelTLS || node.tls || undefined,
  };
}

/** Returns the value of an option that can be set in several places. */
function agree<Name extends keyof Node>(
  what: string,
  places: readonly Node[],
  name: Name,
): Node[Name] | undefined {
  const values = places.map((place) => place[name]).filter((value) => value !== undefined);
  if (new Set(values).size > 1) throw badOption(`the ${what} is set twice, with different values`);
  return values[0];
}

function readNodes(value: unknown, what: string): readonly Node[] {
  const list: readonly unknown[] = typeof value === 'string' ? splitNodes(value) : [value].flat();
  if (list.length === 0) throw badOption(`the list of ${what} is empty`);
  return list.map((node) => readNode(node, what));
}

function readNode(value: unknown, what: string): Node {
  if (typeof value === 'number') return { port: readPort(value, `a port in ${what}`) };
  if (typeof value !== 'string' && !(value instanceof URL)) {
    return readOptions(readObject(value, `an entry of ${what}`), nodeReaders, what);
  }
  const text = String(value);
  const hasDatabase = /^[^/@]+:\d+\/\d+$/.test(text);
  if (text.includes('://') || hasDatabase) {
    const url = hasDatabase ? `redis://${text}` : text;
    const { database: db, usesTls, ...parts } = parseRedisUrl(url);
    return { ...parts, db, tls: usesTls ? {} : undefined, defaultPort: redisPort };
  }
  const { host, port } = splitAddress(text);
  if (!/^(\[.+\]|[^:/@\s]+)(:\d+)?$/.test(text) || isPort(host) || port > 65_535) {
    // Anything else than the characters of an address may belong to a password.
    const subject = /^[\da-f.:[\]]*$|^[\w.-]+:\d+$/i.test(text)
      ? `'${text}'`
      : `a value of ${what}`;
    throw badOption(`${subject} isn't the address of a node, such as 10.0.0.1:7379 or [::1]:7379`);
  }
  return { host, port: /:\d+$/.test(text) ? port : undefined };
}

function readHost(value: unknown, what: string): string {
  const host = withoutBrackets(readText(value, what));
  // A single colon precedes a port.
  if (/^[^/@\s]+$/.test(host) && host.split(':').length !== 2 && !isPort(host)) return host;
  throw badOption(`${what} must be a host name or an IP address, without a port, login or scheme`);
}

function readPort(value: unknown, what: string): number {
  const port = readWhole(value, what);
  if (port >= 1 && port <= 65_535) return port;
  throw badOption(`${what} must be between 1 and 65535, not ${port}`);
}

function readPath(value: unknown, what: string): string {
  const path = readText(value, what);
  if (path !== '' && !path.includes('://')) return path;
  throw badOption(`${what} must be the path of a Unix socket`);
}

/** As in ioredis, an empty text means no login. */
function readLogin(value: unknown, what: string): string | undefined {
  return readText(value, what) || undefined;
}

function readTls(value: unknown, what: string): TlsOptions | false {
  return typeof value === 'object' ? readObject(value, what) : readFlag(value, what) && {};
}

function readNatMap(value: unknown, what: string): (address: string) => NatTarget | undefined {
  const readTarget = (target: unknown): NatTarget => {
    const { host, port } = readNode(target, what);
    if (host !== undefined && port !== undefined) return { host, port };
    throw badOption(`each entry of ${what} needs a host and a port`);
  };
  if (typeof value === 'function') {
    return (address) => {
      const target: unknown = value(address);
      return target ? readTarget(target) : undefined;
    };
  }
  const entries = value instanceof Map ? [...value] : Object.entries(readObject(value, what));
  const targets = new Map(entries.map(([address, target]) => [address, readTarget(target)]));
  return (address) => targets.get(address);
}
