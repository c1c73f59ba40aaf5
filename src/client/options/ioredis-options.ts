import type { ClusterOptions, RedisOptions } from 'ioredis';
import { FencepostError } from '../../base/errors.ts';
import type { ClientOptions, NodeOptions } from './settings.ts';

/**
 * A `Redis` or `Cluster` of ioredis 5 or 6. The application may use a different copy of ioredis in
 * each of its packages, so this describes an object, not a class.
 */
export interface IoredisConnection {
  call(command: string, ...args: readonly (string | number)[]): Promise<unknown>;
  readonly options: object;
}

/** @throws FencepostError if `given` is an instance of another class */
export function isIoredis(given: object): given is IoredisConnection {
  if ('call' in given && 'options' in given) return true;
  const prototype: unknown = Object.getPrototypeOf(given);
  if (prototype === Object.prototype || prototype === null) return false;
  const what = 'FencepostClient needs options or an ioredis connection, not another kind of object';
  throw new FencepostError('BAD_OPTION', what);
}

/**
 * Returns the options of an ioredis connection that determine which key a name stands for, on which
 * server, and how to log in there.
 *
 * @throws FencepostError if only ioredis can find the server
 */
export function readIoredis(connection: IoredisConnection): ClientOptions {
  const outer: RedisOptions & Pick<ClusterOptions, 'redisOptions' | 'useSRVRecords'> =
    connection.options;
  const options: RedisOptions = outer.redisOptions ?? outer;
  if (options.Connector || outer.useSRVRecords) {
    const name = options.Connector ? 'Connector' : 'useSRVRecords';
    throw new FencepostError('BAD_OPTION', `ioredis' ${name} isn't supported: pass nodes instead`);
  }
  const { username, password, tls, family } = options;
  const login = { username, password, tls, family };
  const common = {
    keyPrefix: outer.keyPrefix || options.keyPrefix,
    natMap: outer.natMap,
    db: findSelected(connection) ?? options.db,
  };
  // ioredis has no public property for the addresses that a `Cluster` was created with.
  const startupNodes: unknown = Reflect.get(connection, 'startupNodes');
  if (Array.isArray(startupNodes)) {
    const nodes = startupNodes.map((node) => readNode(node, login));
    return { ...common, tls, family, nodes };
  }
  const { host = '127.0.0.1', port = 6379, path, sentinels } = options;
  if (!sentinels) return { ...common, ...login, ...(path ? { path } : { host, port }) };
  const { name, sentinelUsername, sentinelPassword, sentinelTLS } = options;
  return {
    ...common,
    ...login,
    tls: options.enableTLSForSentinelMode ? tls : undefined,
    sentinels: sentinels.map(({ host, port }) => ({ host, port })),
    name,
    sentinelUsername,
    sentinelPassword,
    sentinelTLS,
  };
}

/**
 * Returns a function that throws `BAD_OPTION` while the connection uses another database than now.
 * Following it would separate the locks that are held from later ones.
 */
export function watchDatabase(connection: IoredisConnection): () => void {
  const first = Number(readIoredis(connection).db ?? 0);
  return () => {
    const current = Number(findSelected(connection) ?? first);
    if (current === first) return;
    const problem = `the ioredis connection has changed from database ${first} to ${current}`;
    throw new FencepostError('BAD_OPTION', `${problem}: create the FencepostClient after select`);
  };
}

/** After `select`, the connection uses another database than its options say. */
function findSelected(connection: IoredisConnection): number | undefined {
  // While ioredis reconnects, `condition` has the database of the options.
  return (Reflect.get(connection, 'prevCondition') ?? Reflect.get(connection, 'condition'))?.select;
}

/** Reads a port, a URL, or an object with options. Its login takes precedence, as in ioredis. */
function readNode(node: number | string | RedisOptions, login: NodeOptions): NodeOptions {
  const own = typeof node === 'object' ? node : parseNode(String(node));
  return {
    host: own.host,
    port: own.port ?? 6379,
    username: own.username || login.username,
    password: own.password || login.password,
    db: own.db,
    tls: login.tls ? undefined : own.tls,
  };
}

/** Unlike in redis-cli, a login without a colon is a user. */
function parseNode(text: string): NodeOptions {
  if (/^\d+$/.test(text)) return { port: text };
  const href = text.includes('://') ? text : `redis://${text.replace(/^\/\//, '')}`;
  if (!URL.canParse(href)) throw new FencepostError('BAD_OPTION', 'a node has an invalid URL');
  const { hostname, port, protocol, username, password, pathname, searchParams } = new URL(href);
  return {
    host: hostname,
    port: port || undefined,
    username: decodeURIComponent(username) || searchParams.get('username') || undefined,
    password: decodeURIComponent(password) || searchParams.get('password') || undefined,
    db: pathname.slice(1) || undefined,
    tls: protocol === 'rediss:' || undefined,
  };
}
