import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { bulk, type Reply } from '../../../src/resp/reply.ts';
import { compileScript, runScript } from '../../../src/script/script.ts';
import { sha1Hex } from '../../harness/request.ts';
import { timeLimitOf } from '../../time-limit.ts';
import { testLimits } from '../differential.ts';
import { MemoryHost } from '../memory-host.ts';

/*
 * Compares scripts with those of Redis 8 and Valkey 9; `differential.commit.test.ts` runs Redis
 * 7.0. Each `names-*.txt` is the reply of that server to `LIST_NAMES`, with `EVAL` and `EVAL_RO`
 * alike.
 */

const LIST_NAMES = `local names = {}
  for name, value in pairs(_G) do
    names[#names + 1] = name .. ' ' .. type(value)
    if type(value) == 'table' and name ~= '_G' then
      for field, item in pairs(value) do
        names[#names + 1] = name .. '.' .. field .. ' ' .. type(item)
      end
    end
  end
  table.sort(names)
  return table.concat(names, '\\n')`;

const unsupportedGlobals = ['coroutine', '__redis__err__handler', '__server__err__handler'];

function run(source: string, host = new MemoryHost()): Reply {
  const script = compileScript(source, timeLimitOf());
  if (script.kind === 'error') return script;
  const call = { keys: [], argv: [], sha1: sha1Hex(source), limits: testLimits };
  return runScript(script, { ...call, host, meter: timeLimitOf() }).reply;
}

function namesOf(server: string): readonly string[] {
  const file = new URL(`names-${server}.txt`, import.meta.url);
  return readFileSync(file, 'utf8').trimEnd().split('\n');
}

it('scripts have the names of Redis 8 and Valkey 9, except for the unsupported globals', () => {
  const theirs = new Set([...namesOf('redis-8.8.0'), ...namesOf('valkey-9.1.0')]);
  const isSupported = (line: string) => !unsupportedGlobals.includes(line.replace(/[. ].*/, ''));
  expect(run(LIST_NAMES)).toEqual(bulk([...theirs].filter(isSupported).sort().join('\n')));
});

it('`os.clock` returns the time of the host in seconds', () => {
  const host = new MemoryHost();
  host.nowMicros = 2_500_000;
  expect(run('return tostring(os.clock())', host)).toEqual(bulk('2.5'));
});

it('`server` describes Valkey 9', () => {
  const fields = 'server.SERVER_NAME, server.VALKEY_VERSION, server.VALKEY_VERSION_NUM';
  expect(run(`return table.concat({${fields}}, ' ')`)).toEqual(bulk(`valkey 9.0.0 ${0x09_00_00}`));
});

describe('`cjson` marks arrays as in Redis 8', () => {
  const mark = 'cjson.decode_array_with_array_mt(true)';

  it.each([
    ['return cjson.encode(cjson.decode("[]"))', '{}'],
    [`${mark} return cjson.encode(cjson.decode('[[],{},[1]]'))`, '[[],{},[1]]'],
    [`${mark} return tostring(cjson.decode_array_with_array_mt())`, 'true'],
    ['return tostring(cjson.decode_array_with_array_mt())', 'false'],
    ['return cjson.encode(setmetatable({1, 2, a = 1}, {__is_cjson_array = 1}))', '[1,2]'],
    ['return cjson.encode(setmetatable({1, [100] = 1}, {__is_cjson_array = true}))', '[1]'],
    ['return cjson.encode(setmetatable({}, {__is_cjson_array = false}))', '{}'],
  ])('%s', (source, expected) => {
    expect(run(source)).toEqual(bulk(expected));
  });

  it("with a metatable that a script can't change", () => {
    expect(run(`${mark} getmetatable(cjson.decode('[]')).x = 1`)).toMatchObject({
      text: expect.stringContaining('Attempt to modify a readonly table'),
    });
  });
});

describe('a script that works on Redis 8 or Valkey 9, but fails here', () => {
  const lacks = (name: string) => `Fencepost doesn't support '${name}' in scripts`;
  const longSum = `return 1${'+1'.repeat(700)}`;
  const cases = [
    ...unsupportedGlobals.map((name) => [`return ${name}`, 'unsupported', lacks(name)] as const),
    ['return _G.coroutine', 'unsupported', lacks('coroutine')],
    ['return string.dump(function() end)', 'unsupported', lacks('string.dump')],
    ['return string.match(("a"):rep(300), ("a?"):rep(300))', 'script_memory', 'too complex'],
    [
      'local function f(n) return n > 0 and 1 + f(n - 1) or 0 end return f(1000)',
      'script_memory',
      'stack overflow',
    ],
    [`return assert(loadstring("${longSum}"))()`, 'size', 'too many syntax levels'],
  ] as const;

  it.each(cases)('gets an error and is reported: %.50s', (source, reason, message) => {
    const host = new MemoryHost();
    expect(run(source, host)).toMatchObject({
      kind: 'error',
      text: expect.stringContaining(message),
    });
    expect(host.refusals).toMatchObject([{ reason }]);
  });

  it.each(cases)('is reported if `pcall` catches the error: %.50s', (source, reason) => {
    const host = new MemoryHost();
    expect(run(`return tostring((pcall(function() ${source} end)))`, host)).toEqual(bulk('false'));
    expect(host.refusals).toMatchObject([{ reason }]);
  });

  it('is reported if its reply is nested too deeply', () => {
    const host = new MemoryHost();
    run('local t = {} for i = 1, 200 do t = {t} end return t', host);
    expect(host.refusals).toMatchObject([{ reason: 'reply_size' }]);
  });

  it('is refused if its source is nested too deeply', () => {
    expect(run(longSum)).toMatchObject({ kind: 'error', reason: 'size' });
  });
});

it.each([
  'return sever.call("ping")',
  'return _G.corutine',
  'return server.cal("ping")',
  'return os.time()',
  'return print("x")',
  'return string.dump(type)',
  'return assert(loadstring("return +"))',
  `error("Fencepost doesn't support 'coroutine' in scripts")`,
])("a script that fails on those servers too isn't reported: %s", (source) => {
  const host = new MemoryHost();
  expect(run(source, host)).toEqual({ kind: 'error', text: expect.any(String) });
  expect(host.refusals).toEqual([]);
});
