/* The requests that StackExchange.Redis pipelines when it opens a connection for commands. */

export type Request = readonly string[];

/** Arbitrary bytes, which the server must return unchanged. */
export const tracer = Buffer.from('89828800ff0d0a24b24bee1381b6c6f8', 'hex').toString('latin1');

export const configurationChannel = '__Booksleeve_MasterChanged';

export interface HandshakeOptions {
  readonly version: '1.2.6' | '2.2.88' | '2.13.17' | '3.1.31';
  /** The options `user` and `password`. */
  readonly login?: readonly [user: string, password: string] | undefined;
  /** The options `name` and `setlib=false`. */
  readonly isAnonymous?: boolean;
}

export function handshakeOf({ version, login, isAnonymous }: HandshakeOptions): readonly Request[] {
  const isCurrent = version === '2.13.17' || version === '3.1.31';
  const only = (condition: boolean, ...requests: readonly Request[]): readonly Request[] =>
    condition ? requests : [];
  return [
    ...only(login !== undefined, ['AUTH', ...(login ?? [])]),
    ...only(version === '3.1.31', ['HELLO', '3']),
    ['CLIENT', 'SETNAME', isCurrent && !isAnonymous ? `host(SE.Redis-v${version})` : 'host'],
    ...only(
      isCurrent && !isAnonymous,
      ['CLIENT', 'SETINFO', 'lib-name', 'SE.Redis'],
      ['CLIENT', 'SETINFO', 'lib-ver', version],
    ),
    ...only(isCurrent, ['CLIENT', 'ID']),
    ...only(!isCurrent, ['CONFIG', 'GET', 'timeout']),
    ['CONFIG', 'GET', version === '3.1.31' ? 'replica-read-only' : 'slave-read-only'],
    ['CONFIG', 'GET', 'databases'],
    ...only(version !== '1.2.6', ['SENTINEL', 'MASTERS']),
    ...only(isCurrent, ['INFO', 'replication'], ['INFO', 'server']),
    ...only(!isCurrent, ['INFO']),
    ['CLUSTER', 'NODES'],
    ['GET', '__Booksleeve_TieBreak'],
    ['ECHO', tracer],
  ];
}

/**
 * The requests of version 3.4.35 in cluster mode. It adds READONLY when it reconnects to a node
 * that it last saw as a replica.
 */
export function clusterHandshakesOf(options: { readonly isReconnected: boolean }): {
  readonly data: readonly Request[];
  readonly subscriber: readonly Request[];
} {
  const start = [
    ['HELLO', '3'],
    ...(options.isReconnected ? [['READONLY']] : []),
    ['CLIENT', 'SETNAME', 'host(SE.Redis-v3.4.35.20751)'],
    ['CLIENT', 'SETINFO', 'lib-name', 'SE.Redis'],
    ['CLIENT', 'SETINFO', 'lib-ver', '3.4.35.20751'],
    ['CLIENT', 'ID'],
  ];
  const probes = [
    ['INFO', 'replication'],
    ['INFO', 'server'],
    ['CLUSTER', 'SLOTS'],
    ['CLUSTER', 'NODES'],
  ];
  return {
    data: [...start, ...probes, ['ECHO', tracer]],
    subscriber: [...start, ['ECHO', tracer], ['SUBSCRIBE', configurationChannel]],
  };
}

/** With `serviceName`, the library sends this to each of its addresses. */
export const sentinelHandshake: readonly Request[] = [
  ['SENTINEL', 'MASTERS'],
  ['INFO', 'replication'],
  ['INFO', 'server'],
  ['PING'],
];

/**
 * Returns the kind of server that the library infers from the raw replies. The last hint counts.
 * Version 2 takes any array from SENTINEL MASTERS as a hint; version 3 doesn't.
 */
export function inferredMode(requests: readonly Request[], replies: readonly string[]): string {
  let mode = 'standalone';
  for (const [at, [name]] of requests.entries()) {
    const reply = replies[at] ?? '';
    if (reply.startsWith('-')) continue;
    if (name === 'SENTINEL') mode = 'sentinel';
    if (name === 'CLUSTER') mode = 'cluster';
    mode = /(?:redis_mode:|\nmode\r\n\$\d+\r\n)(\w+)/.exec(reply)?.[1] ?? mode;
  }
  return mode;
}
