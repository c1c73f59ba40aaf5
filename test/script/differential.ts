import type { ScriptLimits } from '../../src/script/lua/host.ts';
import { compileScript, runScript } from '../../src/script/script.ts';
import type { Connection } from '../harness/connection.ts';
import { sha1Hex } from '../harness/request.ts';
import { timeLimitOf } from '../time-limit.ts';
import { MemoryHost } from './memory-host.ts';
import { replyBytes } from './reply-bytes.ts';

/** A script to compare, with its arguments and the initial keys. */
export interface ScriptCase {
  readonly script: string;
  readonly keys?: readonly string[];
  readonly argv?: readonly string[];
  /** Keys that exist before the script runs. */
  readonly before?: readonly (readonly [key: string, value: string])[];
  /** The client's RESP version; 2 by default. */
  readonly protocol?: 2 | 3;
}

export const testLimits: ScriptLimits = {
  bytesMax: 64 * 1024 * 1024,
  depthMax: 190,
};

/** Runs a script in the interpreter. Returns the reply's bytes and the remaining keys. */
export function ourAnswer(test: ScriptCase): { readonly bytes: string; readonly keys: string } {
  const host = new MemoryHost();
  for (const [key, value] of test.before ?? []) host.values.set(key, value);
  const compiled = compileScript(test.script, timeLimitOf());
  const reply =
    compiled.kind === 'error'
      ? compiled
      : runScript(compiled, {
          keys: test.keys ?? [],
          argv: test.argv ?? [],
          sha1: sha1Hex(test.script),
          host,
          limits: testLimits,
          meter: timeLimitOf(),
        }).reply;
  const names = [...host.values.keys()].sort();
  const keys = names.map((name) => `${name}=${host.values.get(name)}`);
  return { bytes: replyBytes(reply, test.protocol ?? 2), keys: keys.join('\n') };
}

/** Lists all keys and values in the format of `ourAnswer`. */
const listKeys = `local names = redis.call('keys', '*')
table.sort(names)
local list = {}
for i, name in ipairs(names) do list[i] = name .. '=' .. redis.call('get', name) end
return table.concat(list, '\\n')`;

/** Runs a script on a real server. Returns the reply's bytes and the remaining keys. */
export async function redisAnswer(
  redis: Connection,
  test: ScriptCase,
): Promise<{ readonly bytes: string; readonly keys: string }> {
  const { script, keys = [], argv = [], before = [], protocol = 2 } = test;
  await redis.sendAllRaw([
    ['HELLO', `${protocol}`],
    ['FLUSHALL'],
    ...before.map(([key, value]) => ['SET', key, value]),
  ]);
  const bytes = await redis.sendRaw('EVAL', script, `${keys.length}`, ...keys, ...argv);
  const listed = await redis.sendRaw('EVAL', listKeys, '0');
  return { bytes, keys: listed.slice(listed.indexOf('\r\n') + 2, -2) };
}
