import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { checkServerIdentity, type PeerCertificate } from 'node:tls';
import { joinAddress } from '../../base/address.ts';
import { FencepostError } from '../../base/errors.ts';
import type { Login } from '../../client/connection/connection.ts';
import { parseRedisUrl } from '../../client/options/redis-url.ts';
import { redisPort } from '../../client/options/settings.ts';
import { readPasswordFile } from '../../config/secret-files.ts';
import { SLOT_COUNT } from '../../keyspace/slot.ts';
import { type ClientFlags, callOptionsOf, readTlsFiles } from '../connection-options.ts';
import { exitCodes, remarkOnPassword } from '../exit-codes.ts';
import { sendCommand } from '../send-command.ts';

/* Finds the Redis servers that `check` and `import` read, and asks them about themselves. */

export interface RedisServer {
  readonly host: string;
  readonly port: number;
  readonly login: Login;
  /** How long to wait for a reply; 0 is no limit. */
  readonly timeoutMs: number;
}

/** The fields of `INFO`, by name. */
export type Info = ReadonlyMap<string, string>;

/** Redis can't be read. The message contains no password. */
export class RedisFailure extends Error {
  readonly exitCode: number;

  constructor(message: string, exitCode: number) {
    super(message);
    this.exitCode = exitCode;
  }
}

/**
 * Returns the server at a URL or `host:port`, in database 0. The flags override the URL, and
 * Fencepost's variables don't apply.
 *
 * @throws FencepostError if the URL or an option is invalid
 */
export function redisServerOf(given: string | undefined, flags: ClientFlags): RedisServer {
  const url = given === undefined ? undefined : parseRedisAddress(given);
  const { host = url?.host ?? '127.0.0.1', port = url?.port ?? redisPort } = flags;
  const { cacert, cert, key, sni, requirepassFile: file } = flags;
  const needsTls =
    url?.usesTls || flags.tls || [cacert, cert, key, sni].some((value) => value !== undefined);
  const inFile = file === undefined ? file : readPasswordFile(file, readFileSync, remarkOnPassword);
  const options = {
    host,
    port,
    username: flags.user ?? url?.username,
    password: flags.a ?? inFile ?? url?.password ?? process.env.REDISCLI_AUTH,
    tls: needsTls ? readTlsFiles({ cacert, cert, key, sni }) : undefined,
  };
  const { nodes, timeoutMs } = callOptionsOf(options, flags);
  const [node] = nodes;
  if (node === undefined) throw new FencepostError('BAD_OPTION', 'Redis has no address');
  return { ...node, timeoutMs };
}

/** @throws FencepostError if the text is neither a URL nor `host:port` */
export function parseRedisAddress(text: string): ReturnType<typeof parseRedisUrl> {
  return parseRedisUrl(text.includes('://') ? text : `redis://${text}`);
}

export function addressOf({ host, port }: RedisServer): string {
  return joinAddress(host, port);
}

/** @throws RedisFailure */
export async function askInfo(server: RedisServer): Promise<Info> {
  return parseInfo(String(await askRedis(server, ['INFO', 'all'])));
}

export function parseInfo(text: string): Info {
  // The name of the pseudo-command `host:` ends in a colon.
  const lines = text.matchAll(/^([^#:\s]+:?):(.*)$/gm);
  return new Map(Array.from(lines, ([, name = '', value = '']) => [name, value]));
}

/** Returns the kind of server; undefined if `INFO` doesn't say. */
export function findRole(info: Info): 'master' | 'replica' | 'sentinel' | undefined {
  if (modeOf(info) === 'sentinel') return 'sentinel';
  const role = info.get('role');
  if (role === undefined) return undefined;
  return role === 'master' ? 'master' : 'replica';
}

export function isClusterNode(info: Info): boolean {
  return modeOf(info) === 'cluster' || info.get('cluster_enabled') === '1';
}

/** Says where the master is, for a replica or a Sentinel. */
export function describeMaster(info: Info): string {
  const host = info.get('master_host');
  if (host !== undefined)
    return `its master, ${joinAddress(host, Number(info.get('master_port')))}`;
  const watched = [...info]
    .filter(([name]) => /^master\d+$/.test(name))
    .flatMap(([, fields]) => /address=([^,]+)/.exec(fields)?.[1] ?? []);
  return watched.length === 0 ? 'the master' : `its master, ${watched.join(' or ')}`;
}

/** Returns the lines of `INFO keyspace`. Only databases with keys have one. */
export function databasesOf(
  info: Info,
): readonly { readonly database: number; readonly keys: number; readonly expires: number }[] {
  return [...info].flatMap(([name, fields]) => {
    const [, database, keys, expires] =
      /^db(\d+):keys=(\d+),expires=(\d+)/.exec(`${name}:${fields}`) ?? [];
    if (database === undefined) return [];
    return { database: Number(database), keys: Number(keys), expires: Number(expires) };
  });
}

/**
 * Returns all masters of the Redis Cluster that a node belongs to.
 *
 * @param info that of the node
 * @throws RedisFailure also if a slot has no master
 */
export async function askMasters(node: RedisServer, info: Info): Promise<readonly RedisServer[]> {
  const reply = await askRedis(node, ['CLUSTER', 'SLOTS']);
  const ranges: readonly SlotRange[] = Array.isArray(reply) ? reply : [];
  const slotCount = ranges.reduce((sum, [first, last]) => sum + last - first + 1, 0);
  if (slotCount < SLOT_COUNT) {
    const problem = `only ${slotCount} of the ${SLOT_COUNT} slots of Redis Cluster have a master`;
    throw new RedisFailure(problem, exitCodes.failed);
  }
  // Without a host, the master has the address of the node that replied.
  const all = ranges.map(([, , [host, port]]) => atAddress(node, host || node.host, port));
  const masters = [...new Map(all.map((master) => [addressOf(master), master])).values()];
  const [only] = masters;
  if (only === undefined || masters.length > 1) return masters;
  return (await isTunnel(node, info, only)) ? [node] : masters;
}

/** How long to try the address that the only master announces, if the given one leads to it too. */
const announcedMsMax = 3_000;

/**
 * Returns whether the node is the only master, but its announced address doesn't lead to it. That
 * address is otherwise the better one, because the given one may also lead to replicas.
 */
async function isTunnel(node: RedisServer, info: Info, announced: RedisServer): Promise<boolean> {
  if (addressOf(announced) === addressOf(node)) return false;
  const nodes = await askRedis(node, ['CLUSTER', 'NODES']).catch(ignoreRedisFailure);
  if (!/myself,master.* connected \d/.test(String(nodes))) return false;
  const other = await askInfo({ ...announced, timeoutMs: announcedMsMax }).catch(
    ignoreRedisFailure,
  );
  return other === undefined || other.get('run_id') !== info.get('run_id');
}

function ignoreRedisFailure(failure: unknown): undefined {
  if (failure instanceof RedisFailure) return undefined;
  throw failure;
}

/** @throws RedisFailure */
export async function askRedis(server: RedisServer, words: readonly string[]): Promise<unknown> {
  let failure = '';
  const answer = await sendCommand(words, {
    nodes: [server],
    output: process.stdout,
    timeoutMs: server.timeoutMs,
    writeError: (line) => {
      failure = explainFailure(line, server);
    },
  });
  if (answer.ok) return answer.reply;
  const advice = failure.startsWith('NOPERM') ? `. Log in as a user that may run ${words[0]}` : '';
  throw new RedisFailure(failure + advice, answer.exitCode);
}

type SlotRange = [first: number, last: number, master: [host: string | null, port: number]];

/**
 * Hosted services choose the database by the server name. Masters usually announce IP addresses, so
 * they get the name that the user gave, and their certificates may have that name too.
 */
function atAddress(server: RedisServer, host: string, port: number): RedisServer {
  const { tls } = server.login;
  const servername = tls?.servername ?? [host, server.host].find((name) => isIP(name) === 0) ?? '';
  const checkEither = (_name: string, certificate: PeerCertificate): Error | undefined =>
    checkServerIdentity(tls?.servername ?? server.host, certificate) &&
    checkServerIdentity(host, certificate);
  const named = tls && { ...tls, servername, checkServerIdentity: checkEither };
  return { ...server, host, port, login: { ...server.login, tls: named } };
}

/** Valkey has renamed the field. */
function modeOf(info: Info): string | undefined {
  return info.get('redis_mode') ?? info.get('server_mode');
}

/** A server that doesn't know AUTH quotes its arguments, or the beginning of them. */
function explainFailure(line: string, { login: { password = '' } }: RedisServer): string {
  if (line.startsWith('NOAUTH')) {
    return 'Redis requires a password: use the URL, REDISCLI_AUTH or a password file (see --help)';
  }
  const unquoted = line.replace(/, with args beginning with.*/s, '');
  return password === '' ? unquoted : unquoted.replaceAll(password, '***');
}
