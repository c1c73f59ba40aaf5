import { describe, expect, test } from 'vitest';
import { TimeLimit, TimeLimitExceeded } from '../../src/base/meter.ts';
import { compileScript, runScript } from '../../src/script/script.ts';
import { checksRealTime, expectRealTimeBelow } from '../harness/real-time.ts';
import { timeLimitOf } from '../time-limit.ts';
import { testLimits } from './differential.ts';
import { MemoryHost } from './memory-host.ts';

/*
 * One endless script per operation. If an operation counts too few steps, its script is stopped too
 * late.
 */
const endless = {
  'a loop': 'while true do end',
  repeat: 'repeat until false',
  'a tail call': 'local function f() return f() end return f()',
  'a caught loop': 'while true do pcall(function() while true do end end) end',
  'a loop in an error handler':
    'xpcall(error, function() while true do end end) return "not reached"',
  'a long block': `local a = 1 while true do ${'a = a * 2 + 1 '.repeat(20_000)} end`,
  'long expressions': `while true do ${`local a = KEYS${' or KEYS'.repeat(150)} `.repeat(100)} end`,
  JSON:
    'local t = {} for i = 1, 2000 do t[i] = {a = i} end ' +
    'while true do cjson.decode(cjson.encode(t)) end',
  'JSON of escapes': 'local s = ("\\1"):rep(100000) while true do cjson.encode(s) end',
  'JSON of blanks': 'local s = (" "):rep(1000000) .. "1" while true do cjson.decode(s) end',
  MessagePack:
    'local t = {} for i = 1, 2000 do t[i] = {a = i, b = "x"} end ' +
    'while true do cmsgpack.unpack(cmsgpack.pack(t)) end',
  'MessagePack of a tree':
    'local t = {} for i = 1, 16 do t = {t, t, t, t} end return #cmsgpack.pack(t)',
  'struct.unpack':
    'local f = ("l"):rep(1000) local s = ("x"):rep(8000) while true do struct.unpack(f, s) end',
  'struct.pack of padding': 'local f = ("x"):rep(1000000) while true do struct.pack(f) end',
  'a long struct format': 'local f = ("?"):rep(5e6) while true do pcall(struct.size, f) end',
  'string.rep and gsub': 'while true do (("x"):rep(100000)):gsub("x", "yy") end',
  'gsub with a function':
    'while true do (("x"):rep(100000)):gsub("x", function() return "y" end) end',
  'a slow comparison':
    'local t = {} for i = 1, 20000 do t[i] = i * 7919 % 20011 end while true do ' +
    'table.sort(t, function(a, b) for i = 1, 20 do end return a < b end) end',
  'deep recursion':
    'local function f(n) if n == 0 then return 0 end return 1 + f(n - 1) end ' +
    'while true do f(150) end',
  'errors from deep inside':
    'local function f(n) if n == 0 then error("x") end return 1 + f(n - 1) end ' +
    'while true do pcall(f, 100) end',
  'pcall within pcall': 'local f f = function() pcall(f) pcall(f) end f()',
  errors: 'while true do pcall(error, "x") end',
  'backtracking patterns': 'local s = ("a"):rep(20000) while true do s:find(".-.-.-b") end',
  'exponential patterns': 'return ("a"):rep(30):find(("a?"):rep(30) .. ("a"):rep(30))',
  tostring: 'local x = 0.1 while true do x = x * 1.01 local s = tostring(x) .. tostring({}) end',
  'tonumber of digits and a letter':
    'local s = ("1"):rep(20000) .. "_" while true do tonumber(s) tonumber("0x" .. s) end',
  'table.concat':
    'local t = {} for i = 1, 50000 do t[i] = i + 0.5 end while true do table.concat(t, ",") end',
  'a string that grows':
    'while true do local s = "" for i = 1, 3000 do s = s .. "xyz" end local b = s:byte(5) end',
  'long strings':
    'local s = ("X"):rep(1000000) while true do local a = s == s .. "" s:lower() s:reverse() end',
  'plain find':
    'local s = ("a"):rep(1000000) local p = ("a"):rep(500) .. "b" ' +
    'while true do s:find(p, 1, true) end',
  'string.format': 'while true do string.format("%99.99f %.99g", 1e300, 1e-300) end',
  'redis.sha1hex': 'local s = ("x"):rep(1000000) while true do redis.sha1hex(s) end',
  'many arguments':
    'local t = {} for i = 1, 7000 do t[i] = i end ' +
    'local function f(...) for i = 1, 1000 do select(2, ...) end end ' +
    'while true do f(unpack(t)) end',
  'table.insert at the front':
    'local t = {} for i = 1, 10000 do t[i] = i end ' +
    'while true do table.insert(t, 1, 0) table.remove(t, 1) end',
  'table.insert far away': 'table.insert({}, -1e9, 1)',
  pairs:
    'local t = {} for i = 1, 10000 do t["k" .. i] = i end ' +
    'while true do for k in pairs(t) do end end',
  'a table of holes':
    'local t = {} for i = 1, 100000 do t[i] = i end for i = 1, 99999 do t[i] = nil end ' +
    'while true do next(t) end',
  metatables:
    'local t = {} for k = 1, 98 do t = setmetatable({}, {__index = t}) end ' +
    'while true do local x = t.a end',
  closures:
    'local function each(n) return function() n = n - 1 return n > 0 and n or nil end end ' +
    'while true do for i in each(100) do end end',
  'tables that live':
    'local t = {} for i = 1, 100000 do t[i] = {i} end while true do local s = ("x"):rep(5e6) end',
  loadstring: 'while true do loadstring("return 1") end',
  'loadstring of much':
    'local s = "return {" .. ("1,"):rep(20000) .. "}" while true do loadstring(s) end',
  'redis.call': 'while true do redis.call("ping") end',
  'redis.pcall': 'while true do redis.pcall("no such command") end',
} as const;

/** Returns this process's CPU time, which other processes don't affect. */
function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

function run(source: string, meter: TimeLimit): unknown {
  const script = compileScript(source, meter);
  if (script.kind === 'error') throw new Error(script.text);
  const host = new MemoryHost();
  return runScript(script, { keys: [], argv: [], sha1: 'sha', host, limits: testLimits, meter });
}

function cpuMsOfLoop(stepCount: number): number {
  const startMs = cpuMs();
  expect(() => run(endless['a loop'], timeLimitOf(stepCount))).toThrow(TimeLimitExceeded);
  return cpuMs() - startMs;
}

describe(`an endless script is stopped ${checksRealTime ? 'soon ' : ''}after its limit`, () => {
  const limitMs = 30;
  const attemptsMax = checksRealTime ? 5 : 1;
  /**
   * The CPU time of two million loop steps. Garbage collection and compilation take less than that.
   */
  const lateMsMax = Math.min(...Array.from({ length: 5 }, () => cpuMsOfLoop(2_000_000)));

  test.each(Object.entries(endless))('%s', (_, source) => {
    let least = Number.POSITIVE_INFINITY;
    for (let attempt = 0; attempt < attemptsMax && least > limitMs + lateMsMax; attempt += 1) {
      const meter = new TimeLimit({ nowMs: cpuMs, limitMs: () => limitMs });
      meter.begin();
      const startMs = cpuMs();
      expect(() => run(source, meter)).toThrow(TimeLimitExceeded);
      least = Math.min(least, cpuMs() - startMs);
    }
    expectRealTimeBelow(least, limitMs + lateMsMax);
  });
});

test('a typical lock script never reads the clock', () => {
  const meter = new TimeLimit({
    nowMs: () => {
      throw new Error('the clock was read');
    },
    limitMs: () => 0,
  });
  meter.begin();
  const source = `
    for i = 1, 50 do
      if redis.call('get', 'k' .. i) == ARGV[1] then redis.call('pexpire', 'k' .. i, 1000) end
    end
    return 1`;
  expect(run(source, meter)).toEqual({ reply: { kind: 'integer', value: 1 }, limited: false });
});

test("a long script that finishes within its time limit isn't stopped", () => {
  const source = 'local n = 0 for i = 1, 1e6 do n = n + 1 end return n';
  expect(run(source, timeLimitOf())).toMatchObject({ reply: { kind: 'integer', value: 1e6 } });
});
