import { expect, test } from 'vitest';
import type { Reply } from '../../../src/resp/reply.ts';
import { compileScript, runScript } from '../../../src/script/script.ts';
import { collectGarbage } from '../../harness/garbage.ts';
import { timeLimitOf } from '../../time-limit.ts';
import { MemoryHost } from '../memory-host.ts';

function heldBytes(): number {
  collectGarbage();
  return process.memoryUsage().heapUsed;
}

/** Measures the memory usage when the script calls a command. */
class MeasuringHost extends MemoryHost {
  bytes = 0;

  override call(args: readonly string[]): Reply {
    this.bytes = heldBytes();
    return super.call(args);
  }
}

const longBytes = 1_000_000;
const count = 64;

test.each([
  ['string.sub', 'long:sub(2, 21)'],
  ['string.sub in small steps', 'long:sub(1, -2):sub(1, -2):sub(2, 21)'],
  ['string.match', 'long:match("^%d+(" .. ("."):rep(20) .. ")")'],
  ['a match without captures', 'long:match("^" .. ("."):rep(20))'],
  ['cjson.decode', 'cjson.decode(\'["aaaaaaaaaaaaaaaaaaaa", "\' .. long .. \'"]\')[1]'],
  ['cmsgpack.unpack', 'cmsgpack.unpack_one(cmsgpack.pack("aaaaaaaaaaaaaaaaaaaa") .. long, 0)'],
  ['string.format', 'string.format("%.20s", long)'],
  ['the rest after string.gsub', '(long .. ("y"):rep(20)):gsub("^%d+x*", "")'],
  ['struct.pack', 'struct.pack("c20", long)'],
  ['struct.unpack', 'struct.unpack("c20", long)'],
])("a substring doesn't keep the whole string in memory: %s", (_, part) => {
  const source = `
    local t = {}
    for i = 1, ${count} do
      local long = i .. ("x"):rep(${longBytes})
      local a, b = ${part}
      t[i] = type(a) == 'string' and a or b
    end
    redis.call('get', 'k')
    return #t[1] >= 20 and #t`;
  const script = compileScript(source, timeLimitOf());
  if (script.kind === 'error') throw new Error(script.text);
  const host = new MeasuringHost();
  const before = heldBytes();
  const { reply } = runScript(script, {
    keys: [],
    argv: [],
    sha1: 'sha',
    host,
    limits: { bytesMax: 64 * 1024 * 1024, depthMax: 190 },
    meter: timeLimitOf(1e9),
  });
  expect(reply).toEqual({ kind: 'integer', value: count });
  expect(host.bytes - before).toBeLessThan((count * longBytes) / 4);
});
