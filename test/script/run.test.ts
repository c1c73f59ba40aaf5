import { describe, expect, it } from 'vitest';
import type { Reply } from '../../src/resp/reply.ts';
import { compileScript, runScript } from '../../src/script/script.ts';
import { sha1Hex } from '../harness/request.ts';
import { timeLimitOf } from '../time-limit.ts';
import { testLimits } from './differential.ts';
import { MemoryHost } from './memory-host.ts';

function run(source: string, host = new MemoryHost()): Reply {
  const script = compileScript(source, timeLimitOf());
  if (script.kind === 'error') return script;
  const sha1 = sha1Hex(source);
  const meter = timeLimitOf();
  const call = { keys: ['k'], argv: ['v'], sha1, host, limits: testLimits, meter };
  return runScript(script, call).reply;
}

function bulk(value: string): Reply {
  return { kind: 'bulk', value };
}

describe('runs are isolated', () => {
  it.each([
    ['string.rep = nil', 'return type(string.rep)', 'function'],
    ['getmetatable("").__index = function() return "leaked" end', 'return ("x").y', undefined],
    ['getmetatable("").leak = 1', 'return getmetatable("").leak', undefined],
    ['rawset(redis, "leak", 1)', 'return redis.leak', undefined],
    ['rawset(_G, "leak", 1)', 'return rawget(_G, "leak")', undefined],
    ['table.insert(math, 1)', 'return math[1]', undefined],
    ['setmetatable(string, {__index = function() return 1 end})', 'return string.leak', undefined],
    ['table.sort(table)', 'return type(table.sort)', 'function'],
    ['load(function() error(math) end)', 'return math.line', undefined],
    ['KEYS.leak = 1', 'return KEYS.leak', undefined],
    ['cjson.new().leak = 1', 'return cjson.leak', undefined],
    ['for k in pairs(bit) do rawset(bit, k, 1) end', 'return type(bit.band)', 'function'],
  ])("%s doesn't affect the next run", (first, second, expected) => {
    run(first);
    expect(run(second)).toEqual(expected === undefined ? { kind: 'null' } : bulk(expected));
  });

  it('cjson settings apply only to the current run', () => {
    expect(run('cjson.encode_number_precision(3) return cjson.encode(1 / 3)')).toEqual(
      bulk('0.333'),
    );
    expect(run('return cjson.encode(1 / 3)')).toEqual(bulk('0.33333333333333'));
  });

  it('math.random starts each run with the seed of the host', () => {
    const host = new MemoryHost();
    const source = 'return math.random(1000000)';
    const first = run(source, host);
    run('math.randomseed(5)', host);
    expect(run(source, host)).toEqual(first);
    host.seed = 2;
    expect(run(source, host)).not.toEqual(first);
  });

  it.each([
    'io',
    'debug',
    'require',
    'print',
    'dofile',
    'loadfile',
    'module',
    'package',
    'setfenv',
    'getfenv',
    'newproxy',
    'process',
    'globalThis',
    'constructor',
    '__proto__',
    'toString',
  ])('%s does not exist', (name) => {
    const reply = run(`return ${name}`);
    expect(reply).toMatchObject({
      kind: 'error',
      text: expect.stringContaining(`nonexistent global variable '${name}'`),
    });
  });

  it.each(['constructor', '__proto__', 'toString', 'hasOwnProperty', 'length'])(
    'tables have no predefined field %s',
    (name) => {
      const parts = ['({})', 'string', '_G.string', 'KEYS', '("x")', 'redis'].map((object) => {
        return `tostring(${object}.${name})`;
      });
      expect(run(`return table.concat({${parts.join(', ')}}, ",")`)).toEqual(
        bulk('nil,nil,nil,nil,nil,nil'),
      );
    },
  );
});

describe('`server`', () => {
  it('calls commands', () => {
    const host = new MemoryHost();
    host.values.set('k', 'v');
    const release = "return server.call('get', KEYS[1]) == ARGV[1] and server.call('del', KEYS[1])";
    expect(run(release, host)).toEqual({ kind: 'integer', value: 1 });
    expect(host.values.size).toBe(0);
  });

  it.each([
    'server == redis and _G.server == redis and rawget(_G, "server") == redis',
    'server.call == redis.call and server.REDIS_VERSION == "7.0.15"',
    'loadstring("return server")() == redis',
  ])('is the same table as `redis`: %s', (condition) => {
    expect(run(`return tostring(${condition})`)).toEqual(bulk('true'));
  });

  it('can still be the name of a local variable', () => {
    const source = 'local server = {call = function() return "own" end} return server.call()';
    expect(run(source)).toEqual(bulk('own'));
  });
});

describe('a script', () => {
  it('can pass any bytes to a command', () => {
    const host = new MemoryHost();
    run('redis.call("SET", "\\0\\255", "a\\r\\nb")', host);
    expect([...host.values]).toEqual([['\0\xff', 'a\r\nb']]);
  });

  it('writes log lines of at most 1024 bytes', () => {
    const host = new MemoryHost();
    run('redis.log(redis.LOG_WARNING, "a", 5, {}, ("x"):rep(2000))', host);
    expect(host.logged).toEqual([[3, `a 5 ${'x'.repeat(1020)}`]]);
  });

  it('can set the protocol version', () => {
    const host = new MemoryHost();
    expect(run('redis.setresp(3) return redis.call("get", "none") == nil', host)).toEqual({
      kind: 'boolean',
      value: true,
    });
    expect(host.protocol).toBe(3);
  });

  it('keeps its writes after an error', () => {
    const host = new MemoryHost();
    expect(run('redis.call("set", "k", "v") error("late")', host).kind).toBe('error');
    expect(host.values.get('k')).toBe('v');
  });

  it.each<[string, Reply, 2 | 3, string]>([
    ['a map', { kind: 'map', entries: [[bulk('a'), bulk('b')]] }, 2, 'a,b'],
    ['a map', { kind: 'map', entries: [[bulk('a'), bulk('b')]] }, 3, 'map:b'],
    ['a list of pairs', { kind: 'pairs', entries: [[bulk('a'), bulk('b')]] }, 2, 'a,b'],
    ['a list of pairs', { kind: 'pairs', entries: [[bulk('a'), bulk('b')]] }, 3, 'pair:a,b'],
    ['a set', { kind: 'set', items: [bulk('a')] }, 2, 'a'],
    ['a set', { kind: 'set', items: [bulk('a')] }, 3, 'set:true'],
    ['a double', { kind: 'double', value: 1.5 }, 2, 'string 1.5'],
    ['a double', { kind: 'double', value: 1.5 }, 3, 'double:1.5'],
    ['a boolean', { kind: 'boolean', value: true }, 2, 'number 1'],
    ['a boolean', { kind: 'boolean', value: true }, 3, 'boolean true'],
    ['null', { kind: 'null' }, 2, 'boolean false'],
    ['null', { kind: 'null' }, 3, 'nil nil'],
    ['a null array', { kind: 'null-array' }, 2, 'boolean false'],
    ['a big number', { kind: 'big-number', digits: '123' }, 2, 'string 123'],
    ['a big number', { kind: 'big-number', digits: '123' }, 3, 'big_number:123'],
    ['a text', { kind: 'verbatim', format: 'txt', value: 'x' }, 2, 'string x'],
    ['a text', { kind: 'verbatim', format: 'txt', value: 'x' }, 3, 'verbatim_string:txtx'],
    ['a status', { kind: 'simple', text: 'OK' }, 2, 'ok:OK'],
    ['an integer', { kind: 'integer', value: 2n ** 62n }, 2, 'number 4.6116860184274e+18'],
  ])('%s is converted to a Lua value', (_, reply, protocol, expected) => {
    const host = new MemoryHost();
    host.call = () => reply;
    const source = `redis.setresp(${protocol})
      local r = redis.call("x")
      if type(r) ~= "table" then return type(r) .. " " .. tostring(r) end
      if r.map then return "map:" .. r.map.a end
      if r.set then return "set:" .. tostring(r.set.a) end
      if type(r[1]) == "table" then return "pair:" .. table.concat(r[1], ",") end
      local v = r.verbatim_string
      if v then return "verbatim_string:" .. v.format .. v.string end
      for _, name in ipairs({"ok", "double", "big_number"}) do
        if r[name] then return name .. ":" .. r[name] end
      end
      return table.concat(r, ",")`;
    expect(run(source, host)).toEqual(bulk(expected));
  });
});

describe('the shebang of a script', () => {
  it('contains its flags', () => {
    expect(
      compileScript('#!lua flags=no-writes,allow-stale\nreturn 1', timeLimitOf()),
    ).toMatchObject({
      kind: 'script',
      hasShebang: true,
      flags: ['no-writes', 'allow-stale'],
    });
    expect(compileScript('return 1', timeLimitOf())).toMatchObject({
      hasShebang: false,
      flags: [],
    });
  });

  it('may name the engine in capitals, as in Valkey', () => {
    expect(run('#!LUA\nreturn "ok"')).toEqual(bulk('ok'));
  });

  it('counts as a line', () => {
    expect(run('#!lua\nerror("x")')).toMatchObject({
      text: expect.stringContaining('user_script:2: x'),
    });
  });

  it.each([
    ['#!lua', 'ERR Invalid script shebang'],
    ['#!python\n', 'ERR Unexpected engine in script shebang: #!python'],
    ['#!lua name=x\n', 'ERR Unknown lua shebang option: name=x'],
    ['#!lua flags=wrong\n', 'ERR Unexpected flag in script shebang: wrong'],
  ])('%j is rejected', (source, text) => {
    expect(compileScript(source, timeLimitOf())).toEqual({ kind: 'error', text });
  });
});

describe('a number passed to a command', () => {
  it.each([
    ['1e15', '1000000000000000'],
    ['1e17', '100000000000000000'],
    ['1234567890123456789', '1234567890123456768'],
    ['-2^62', '-4611686018427387904'],
    ['2^53', '9007199254740992'],
    ['0.1', '0.10000000000000001'],
    ['-0.5', '-0.5'],
    ['3.0', '3'],
    ['1/0', 'inf'],
    ['-2^63', '-9.2233720368547758e+18'],
    ['-3', '-3'],
  ])('%s is formatted as %s', (number, text) => {
    expect(run(`return redis.call("echo", ${number})`)).toEqual(bulk(text));
  });
});

describe('a token of 15 digits', () => {
  const token = '189345600000001';

  it.each([
    'tostring(token)',
    'token .. ""',
    'string.format("%s", token)',
    'string.format("%d", token)',
    'string.format("%q", token):sub(2, -2)',
    'table.concat({token})',
    'string.rep(token, 1)',
    '(string.gsub("x", "x", token))',
    '(string.gsub("x", "x", {x = token}))',
    'cjson.encode(token)',
    'cjson.encode({[token + 0.5] = 1, [token] = 2}):match("(%d+)\\":2")',
    'tostring(cjson.decode(cjson.encode({t = token})).t)',
    'tostring(cmsgpack.unpack(cmsgpack.pack(token)))',
    'struct.pack("c0", token)',
    'select(2, pcall(assert, false, token)):match("%d+$")',
  ])('keeps every digit in %s', (expression) => {
    expect(run(`local token = ${token} return ${expression}`)).toEqual(bulk(token));
  });
});
