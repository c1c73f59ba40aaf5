import { describe, expect, it, test } from 'vitest';
import type { ScriptLimits } from '../../src/script/lua/host.ts';
import { compileScript, runScript, type ScriptOutcome } from '../../src/script/script.ts';
import { timeLimitOf } from '../time-limit.ts';
import { MemoryHost } from './memory-host.ts';

const limits: ScriptLimits = { bytesMax: 4_000_000, depthMax: 190 };

function run(source: string, within = limits, meter = timeLimitOf()): ScriptOutcome {
  const script = compileScript(source, timeLimitOf());
  if (script.kind === 'error') throw new Error(script.text);
  const host = new MemoryHost();
  return runScript(script, { keys: [], argv: [], sha1: 'sha', host, limits: within, meter });
}

test('an error whose text exceeds the memory limit ends the script', () => {
  const outcomes = new Set<boolean>();
  for (let bytesMax = 0; bytesMax <= 600; bytesMax += 20) {
    const { reply, limited } = run('error({err = 1.5})', { ...limits, bytesMax });
    expect(reply.kind).toBe('error');
    outcomes.add(limited);
  }
  expect(outcomes.size).toBe(2);
});

describe('a script that uses too much memory is stopped', () => {
  it.each([
    'local s = "x" while true do s = s .. s end',
    'return ("x"):rep(1e8)',
    'return ("x"):rep(2147483647)',
    'local t = {} while true do t[#t + 1] = {} end',
    'local t = {} while true do t[#t + 1] = ("x"):rep(1000) end',
    'local t = {} for i = 1, 1e6 do t["k" .. i] = i end',
    'local t = {} for i = 1, 26 do t = {t, t} end return t',
    'return ("x"):rep(1e6):gsub("x", "yyyyyyyyyy")',
    'local s = ("x"):rep(1e6) return table.concat({s, s, s, s, s})',
    'local s = ("x"):rep(1e6) return string.format("%s%s%s%s%s", s, s, s, s, s)',
    'local function f(n) return ("x"):rep(1e5) == f(n - 1) end return f(1)',
    'local function f(n) return {("x"):rep(1e5), f(n - 1)} end return f(1)',
    'local f = {} while true do f[#f + 1] = loadstring("return 1, 2, 3, 4, 5, 6, 7, 8, 9") end',
    'local f = {} while true do local n = #f f[n + 1] = function() return n end end',
    'pcall(function() local s = "x" while true do s = s .. s end end) return "caught"',
    'local s = ("x"):rep(1e6) return struct.pack("sssss", s, s, s, s, s)',
    'local s = ("x"):rep(1e6) return cmsgpack.pack({s, s, s, s, s})',
    'return cmsgpack.unpack("\\220\\255\\255" .. ("\\144"):rep(65535))',
    'local s = "[" .. ("1,"):rep(2e5) .. "1]" local t = {} for i = 1, 100 do t[i] = ' +
      'cjson.decode(s) end',
  ])('%s', (source) => {
    const outcome = run(source);
    expect(outcome.limited).toBe(true);
    expect(outcome.reply).toEqual({
      kind: 'error',
      reason: 'script_memory',
      text: 'ERR Script stopped: it used more than 4000000 bytes of memory',
    });
  });

  it('a script whose garbage exceeds the limit continues', () => {
    const outcome = run('local s for i = 1, 100 do s = ("x"):rep(1e5) .. i end return #s');
    expect(outcome).toMatchObject({ limited: false, reply: { kind: 'integer', value: 100_003 } });
  });

  it('a script that keeps replacing the values of a table continues', () => {
    const source = `local t = {}
      for i = 1, 200 do t[i % 4] = {("x"):rep(1e5)} end
      return #t[1][1]`;
    expect(run(source)).toMatchObject({ limited: false, reply: { kind: 'integer', value: 1e5 } });
  });
});

test.each([
  'local t = {} pcall(function() t[("k"):rep(16001)] = 1 end) return "caught"',
  `return cjson.decode('{"' .. ("k"):rep(16001) .. '": 1}')`,
  'return cmsgpack.unpack("\\129\\218\\62\\129" .. ("k"):rep(16001) .. "\\1")',
])('a script that uses a long string as a key is stopped: %s', (source) => {
  const text = 'ERR Script stopped: a table key was longer than 16000 bytes';
  expect(run(source)).toEqual({
    limited: true,
    reply: { kind: 'error', reason: 'script_memory', text },
  });
});

/** Returns `inner` between `count` copies of `before` and as many of `after`. */
function wrapped(count: number, before: string, inner: string, after: string): string {
  return before.repeat(count) + inner + after.repeat(count);
}

/** Returns a script whose function calls itself from within `count` nested expressions. */
function deep(count: number, before: string, after: string): string {
  return `local function f() return ${wrapped(count, before, 'f()', after)} end return f()`;
}

function deepStatements(count: number, before: string): string {
  return `local function f() ${wrapped(count, before, 'local x = f()', ' end')} end return f()`;
}

/** Returns a script whose metamethod triggers itself. */
function meta(event: string, handler: string, use: string): string {
  return `local t t = setmetatable({}, {${event} = ${handler}}) return ${use}`;
}

describe('too deeply nested calls raise an error', () => {
  it.each([
    ['plain calls', 'local function f(n) return 1 + f(n) end return f(1)'],
    ['a deep sum', deep(80, '1 + (', ')')],
    ['deep tables', deep(150, '{', '}')],
    ['deep arguments', deep(150, 'tostring(1, 2, ', ')')],
    ['deep methods', deep(150, '("x"):rep(', ')')],
    ['deep branches', deepStatements(150, 'if true then KEYS[1] = 1 KEYS[1] = 2 ')],
    ['deep loops', deepStatements(30, 'for i in pairs({1}) do KEYS[1] = 1 KEYS[1] = 2 ')],
    ['__index', meta('__index', 'function(_, k) return t[k + 1] end', 't[1]')],
    ['__add', meta('__add', 'function(a, k) return (t + k) * 2 end', 't + 1')],
    ['__call', meta('__call', 'function(a, k) local x = t(k) return x end', 't(1)')],
    [
      '__tostring',
      meta('__tostring', 'function() local x = tostring(t) return x end', 'tostring(t)'),
    ],
    ['sort', 'local function f() table.sort({1, 2, 3}, function() f() return false end) end f()'],
    ['gsub', deep(1, '("x"):gsub("(x)", function() return ', ' end)')],
    ['foreach', 'local function f() table.foreach({1}, function() f() end) end f()'],
    [
      'loadstring',
      'local function f() return 1 + loadstring("return ...")(1) + f() end return f()',
    ],
  ])('%s', (_, source) => {
    const outcome = run(source);
    expect(outcome.limited).toBe(false);
    expect(outcome.reply).toMatchObject({
      kind: 'error',
      text: expect.stringContaining('stack overflow'),
    });
  });

  it('pcall catches a stack overflow', () => {
    const source = 'local function f() return 1 + f() end return {pcall(f)}';
    expect(run(source).reply).toMatchObject({
      kind: 'array',
      items: [{ kind: 'null' }, { kind: 'bulk', value: 'user_script:1: stack overflow' }],
    });
  });

  it('infinite recursion through pcall ends', () => {
    expect(run('local function f() return pcall(f) end return f()').reply).toEqual({
      kind: 'integer',
      value: 1,
    });
  });

  it('tail calls have no depth limit', () => {
    const source =
      'local function f(n) if n == 0 then return "end" end return f(n - 1) end return f(1e5)';
    expect(run(source).reply).toEqual({ kind: 'bulk', value: 'end' });
  });
});

describe('too deeply nested source code is rejected', () => {
  it.each([
    `return ${wrapped(10_000, '(', '1', ')')}`,
    `return ${wrapped(10_000, '{', '', '}')}`,
    `return ${'not '.repeat(10_000)}1`,
    `return ${'- '.repeat(10_000)}1`,
    `return ${'2 ^ '.repeat(10_000)}1`,
    `return ${'1 + '.repeat(10_000)}1`,
    `return ${'"a" .. '.repeat(10_000)}1`,
    `return KEYS${'.a'.repeat(10_000)}`,
    `return tostring${'()'.repeat(10_000)}`,
    wrapped(10_000, 'do ', '', ' end'),
    wrapped(10_000, 'return function() ', '', ' end'),
    wrapped(10_000, 'if true then ', '', ' end'),
    `local t = ${wrapped(10_000, '{[', '1', '] = 1}')}`,
  ])('%.40s', (source) => {
    expect(compileScript(source, timeLimitOf())).toMatchObject({
      kind: 'error',
      text:
        'ERR Error compiling script (new function): ' +
        'user_script:1: chunk has too many syntax levels',
    });
  });

  it('source code with very many tokens is rejected', () => {
    expect(compileScript(`return {${'1,'.repeat(200_000)}}`, timeLimitOf())).toEqual({
      kind: 'error',
      reason: 'size',
      text: 'ERR Error compiling script (new function): user_script:1: chunk has too many tokens',
    });
    expect(compileScript(`return "${'1,'.repeat(200_000)}"`, timeLimitOf()).kind).not.toBe('error');
  });

  it('an if statement may have 5000 branches', () => {
    const source = `if false then ${'elseif false then '.repeat(5000)} end return 1`;
    expect(run(source).reply).toEqual({ kind: 'integer', value: 1 });
  });
});
