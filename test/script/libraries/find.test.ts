import { describe, expect, it } from 'vitest';
import { compileScript, runScript } from '../../../src/script/script.ts';
import { timeLimitOf } from '../../time-limit.ts';
import { testLimits } from '../differential.ts';
import { MemoryHost } from '../memory-host.ts';

function run(source: string): unknown {
  const meter = timeLimitOf(100_000_000);
  const script = compileScript(source, meter);
  if (script.kind === 'error') throw new Error(script.text);
  const host = new MemoryHost();
  const call = { keys: [], argv: [], sha1: 'sha', host, limits: testLimits, meter };
  return runScript(script, call).reply;
}

describe('plain string.find for a long string', () => {
  it.each([
    ['("a"):rep(99) .. "b"', '(("a"):rep(99) .. "b"):rep(3)', 1, 100],
    ['("a"):rep(99) .. "b"', '("a"):rep(500) .. "b"', 402, 501],
    ['("ab"):rep(50)', '"b" .. ("ab"):rep(49) .. "b" .. ("ab"):rep(50)', 101, 200],
    ['("aab"):rep(40)', '("aab"):rep(39) .. "aa" .. ("aab"):rep(40)', 120, 239],
  ])('finds %s in %s', (needle, source, from, to) => {
    const items = [from, to].map((value) => ({ kind: 'integer', value }));
    const found = run(`return {string.find(${source}, ${needle}, 1, true)}`);
    expect(found).toEqual({ kind: 'array', items });
  });

  it('returns the same result as a pattern search', () => {
    const source = `
      for i = 0, 200 do
        local s = ""
        for k = 1, 300 do
          s = s .. (redis.sha1hex(i .. ":" .. k):sub(1, 1) < "8" and "a" or "b")
        end
        local from = i % 200 + 1
        local p = s:sub(from, from + 70)
        local x = s:find(p, 1, true)
        if x ~= s:find(p:gsub("b$", "[b]"):gsub("a$", "[a]"), 1) then return i end
        if s:find(p .. "c", 1, true) then return i end
      end
      return "same"`;
    expect(run(source)).toEqual({ kind: 'bulk', value: 'same' });
  });
});
