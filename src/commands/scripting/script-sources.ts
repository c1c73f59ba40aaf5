import { asciiLower, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { RecentMap } from '../../base/recent-map.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type ErrorReply, error } from '../../resp/reply.ts';
import { type CompiledScript, compileScript } from '../../script/script.ts';
import type { KeyContext, ServerPort } from '../context.ts';

/** A compiled script. */
export interface ReadyScript {
  readonly sha1: ByteString;
  readonly script: CompiledScript;
}

const NO_SCRIPT = error('NOSCRIPT No matching script. Please use EVAL.');

const sha1Digits = 40;

/**
 * Caches of this process. They only save time: the meta keyspace determines which scripts EVALSHA
 * can run.
 */
let readyBySha1 = new RecentMap<ByteString, ReadyScript>(limits.compiledScriptBytesMax);

const sha1BySource = new RecentMap<ByteString, ByteString>(limits.compiledScriptBytesMax);

/**
 * Compiles a script and adds it to the cluster's script cache. If the cache is full, it is flushed
 * first, and clients reload their scripts when they get NOSCRIPT. If SCRIPT LOAD returned an error
 * instead, libraries that depend on it couldn't release their locks.
 */
export function loadScript(context: KeyContext, source: ByteString): ReadyScript | ErrorReply {
  const sha1 = sha1OfScript(context.server, source);
  const ready = readyBySha1.find(sha1) ?? compile(context, source, sha1);
  if ('kind' in ready) return ready;
  const { meta } = context;
  if (meta.findScript(sha1) !== undefined || context.canAddScripts === false) return ready;
  if (meta.scriptBytes + source.length > limits.scriptCacheBytesMax) meta.flushScripts();
  meta.addScript(sha1, source);
  return ready;
}

/** Finds a script in the cluster's script cache. The case of the SHA-1 is ignored. */
export function findCachedScript(context: KeyContext, sha1: ByteString): ReadyScript | ErrorReply {
  if (sha1.length !== sha1Digits) return NO_SCRIPT;
  const { meta } = context;
  const known = meta.findScript(sha1);
  const digits = known === undefined ? asciiLower(sha1) : sha1;
  const source = known ?? meta.findScript(digits);
  if (source === undefined) return NO_SCRIPT;
  return readyBySha1.find(digits) ?? compile(context, source, digits);
}

/** Caches the SHA-1 of short sources. For long ones, a map lookup would be slow (`keyBytesMax`). */
export function sha1OfScript(server: Pick<ServerPort, 'sha1Hex'>, source: ByteString): ByteString {
  if (source.length > limits.keyBytesMax) return server.sha1Hex(source);
  const known = sha1BySource.find(source);
  if (known !== undefined) return known;
  const sha1 = server.sha1Hex(source);
  sha1BySource.set(source, sha1, compiledBytesOf(source));
  return sha1;
}

/** Returns whether EVALSHA can run the script. */
export function isScriptCached(meta: Keyspace, sha1: ByteString): boolean {
  if (sha1.length !== sha1Digits) return false;
  return meta.findScript(sha1) !== undefined || meta.findScript(asciiLower(sha1)) !== undefined;
}

/** Compiling counts as steps of a command, so each run of the simulator starts without scripts. */
export function forgetCompiledScripts(): void {
  readyBySha1 = new RecentMap(limits.compiledScriptBytesMax);
}

function compile(
  { meter }: KeyContext,
  source: ByteString,
  sha1: ByteString,
): ReadyScript | ErrorReply {
  const script = compileScript(source, meter);
  if (script.kind === 'error') return script;
  const ready = { sha1, script };
  readyBySha1.set(sha1, ready, compiledBytesOf(source));
  return ready;
}

/** Estimates the memory of a compiled script, which consists of closures. */
function compiledBytesOf(source: ByteString): number {
  return 1_500 + 42 * source.length;
}
