import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { exitCodes } from '../../src/cli/exit-codes.ts';
import { checkSetting } from '../../src/config/check-setting.ts';
import { Config, readSettings, type SettingSources } from '../../src/config/config.ts';
import { rewriteConfig } from '../../src/config/config-file.ts';
import {
  chosenSettings,
  type Setting,
  settings,
  variableOf,
} from '../../src/config/config-table.ts';
import { error } from '../../src/resp/reply.ts';

function read(sources: Partial<SettingSources>): Config {
  const readFile = (): string => {
    throw new Error('unexpected file access');
  };
  const all = { flags: {}, environment: {}, readFile, ...sources };
  return new Config(readSettings(all), all);
}

const cannotChange = "ERR CONFIG SET failed (possibly related to argument 'port') - can't set";

describe('the settings table', () => {
  test('accepts every flag and variable of release ca9a0cd4', () => {
    const flags = {
      host: '*',
      port: '0',
      data: 'data',
      partitions: '256',
      'node-id': '4',
      peers: '1=a:1',
      'peer-port': '2',
      'peer-host': 'b',
      'cluster-secret-file': 'secret',
      join: 'yes',
      announce: 'b:3',
      requirepass: 'word',
      'requirepass-file': '',
      'protected-mode': 'no',
      maxclients: '1000000',
      timeout: '5',
      'tcp-keepalive': '0',
      'lease-guard': '100',
      fsync: 'on-loop',
      'redis-version': '7.0.0',
      'log-level': 'silent',
      'log-format': 'json',
      'slowlog-log-slower-than': '-1',
      'slowlog-max-len': '0',
      'client-query-buffer-limit': '1073741824',
      'output-buffer-limit': '1048576',
    };
    for (const [flag, value] of Object.entries(flags)) {
      const name = chosenSettings.find((setting) => setting.flag === flag)?.name ?? flag;
      const environment = { [`FENCEPOST_${flag.toUpperCase().replaceAll('-', '_')}`]: value };
      expect(read({ flags: { [flag]: value } }).match([name])).toEqual([[name, value]]);
      expect(read({ environment }).match([name])).toEqual([[name, value]]);
    }
  });

  test('contains every flag and variable in the files of `deploy`', () => {
    const folder = new URL('../../deploy/', import.meta.url);
    const files = ['Dockerfile', 'compose.yaml', 'fencepost.service', 'kubernetes.yaml'];
    const text = files.map((name) => readFileSync(new URL(name, folder), 'utf8')).join('\n');
    const variables = text.match(/FENCEPOST_[A-Z_]+/g) ?? [];
    const known: readonly string[] = chosenSettings.map(variableOf);
    expect(variables.length).toBeGreaterThan(10);
    expect(variables.filter((name) => !known.includes(name))).toEqual([]);
    const commands = text.match(/\bserve --.*/g) ?? [];
    const flags = commands.flatMap((line) => [...line.matchAll(/--([a-z-]+)/g)].map(([, x]) => x));
    const knownFlags: readonly string[] = chosenSettings.map(({ flag }) => flag);
    expect(new Set(flags)).toEqual(new Set(['announce', 'data', 'node-id']));
    expect(flags.filter((flag = '') => !knownFlags.includes(flag))).toEqual([]);
  });

  test('the health check of the image accepts error replies', () => {
    const text = readFileSync(new URL('../../deploy/Dockerfile', import.meta.url), 'utf8');
    const [, check = ''] = /^HEALTHCHECK .* CMD (.+)$/m.exec(text.replaceAll('\\\n', '')) ?? [];
    const statusAfter = (exitCode: number) =>
      spawnSync('sh', ['-c', `fencepost() { return ${exitCode}; }; ${check}`]).status;
    expect([exitCodes.done, exitCodes.failed].map(statusAfter)).toEqual([0, 0]);
    expect(statusAfter(exitCodes.unavailable)).toBe(1);
  });

  test('every default is valid and in canonical form', () => {
    for (const setting of settings) {
      const checked = checkSetting(setting, setting.initial);
      expect(checked, setting.name).toEqual({ ok: true, text: setting.initial });
    }
  });

  test('names, flags and variables are unique', () => {
    const unique = (values: readonly string[]) => new Set(values).size === values.length;
    expect(unique(settings.map(({ name }) => name))).toBe(true);
    expect(unique(chosenSettings.map(({ flag }) => flag))).toBe(true);
    expect(unique(chosenSettings.map(variableOf))).toBe(true);
    for (const setting of chosenSettings) {
      expect(setting.flag).toMatch(/^[a-z]+(-[a-z]+)*$/);
      expect(variableOf(setting)).toMatch(/^FENCEPOST_[A-Z]+(_[A-Z]+)*$/);
    }
  });

  test("sizes accept Redis' units", () => {
    const setting: Setting = {
      name: 'x',
      kind: 'bytes',
      min: 1,
      max: 2 ** 40,
      initial: '1',
      changes: 'live',
      summary: '',
    };
    const units = { '12': 12, '3kb': 3072, '3k': 3000, '1MB': 1_048_576, '2gb': 2 ** 31 };
    for (const [given, bytes] of Object.entries(units)) {
      expect(checkSetting(setting, given)).toEqual({ ok: true, text: String(bytes) });
    }
    for (const given of ['', 'kb', '1xb', '-1', '1.5mb', '1 mb']) {
      expect(checkSetting(setting, given).ok, given).toBe(false);
    }
  });
});

describe('the configuration file', () => {
  const withFile = (text: string, sources: Partial<SettingSources> = {}) =>
    read({ flags: { config: 'my.conf' }, readFile: () => text, ...sources });

  test("has Redis' syntax", () => {
    const config = withFile(
      '# comment\r\n\nPORT 7001\nbind 127.0.0.1 ::1\nrequirepass "two \\"words\\"\\x21"\n' +
        "dir '/my data'\n  timeout 5  \ntimeout 6\nappendonly yes\n",
    );
    expect(config.number('port')).toBe(7001);
    expect(config.hosts).toEqual(['127.0.0.1', '::1']);
    expect(config.text('requirepass')).toBe('two "words"!');
    expect(config.text('dir')).toBe('/my data');
    expect(config.number('timeout')).toBe(6);
  });

  test('is overridden by variables and flags', () => {
    const environment = { FENCEPOST_CONFIG: 'my.conf', FENCEPOST_TIMEOUT: '2' };
    const config = withFile('port 1\ntimeout 1\nmaxclients 1', {
      flags: { port: '3' },
      environment,
    });
    const names = ['port', 'timeout', 'maxclients'] as const;
    expect(names.map((name) => config.number(name))).toEqual([3, 2, 1]);
    const password = withFile('requirepass-file old', {
      flags: { config: 'a', requirepass: 'new' },
    });
    expect(password.text('requirepass')).toBe('new');
  });

  test.each([
    ['port x', "my.conf, line 2: argument couldn't be parsed into an integer, got 'x'"],
    ['prot 1', "my.conf, line 2: unknown setting 'prot'"],
    ['config-file x', "my.conf, line 2: unknown setting 'config-file'"],
    ['port', "my.conf, line 2: 'port' needs one value, got 0"],
    ['port 1 # comment', "my.conf, line 2: 'port' is followed by a comment"],
    ['dir "a', 'my.conf, line 2: unbalanced quotes'],
    ['dir "a"b', 'my.conf, line 2: unbalanced quotes'],
    ['rename-command KEYS ""', "my.conf, line 2: 'rename-command' is not supported"],
    ['user a on', "my.conf, line 2: 'user' is not supported: put users into a file of their own"],
    ['user default on nopass ~a +@all', "my.conf, line 2: 'user' is not supported"],
    ['user default off nopass ~* +@all', "my.conf, line 2: 'user' is not supported"],
    ['user default on nopass ~* +@all -flushall', "my.conf, line 2: 'user' is not supported"],
    [`user default on #${'0'.repeat(64)} ~* +@all`, "line 2: the password of 'default' isn't"],
    ['config x', "my.conf, line 2: unknown setting 'config'"],
    ['replicaof a 1', "my.conf, line 2: 'replicaof' is not supported"],
    ['tls-protocols TLSv1.3', "my.conf, line 2: 'tls-protocols' is not supported"],
    ['cluster-secret-fil a', "my.conf, line 2: unknown setting 'cluster-secret-fil'"],
    ['requirepass "p\\xe4ss"', 'my.conf, line 2: the escapes are not UTF-8'],
    ['include my.conf', 'my.conf, line 2: my.conf includes itself'],
    ['unixsocket /a\nport 0', "'port 0' would open a random TCP port"],
  ])('an error names the file and the line: %s', (line, message) => {
    expect(() => withFile(`\n${line}`)).toThrow(message);
  });

  test('every setting can be written as its flag, also for CONFIG REWRITE', () => {
    const config = withFile('data here\nhost 10.0.0.1 ::1\n--log-level warn\npeer-host 0.0.0.0');
    const names = ['dir', 'bind', 'loglevel', 'peer-bind'] as const;
    expect(names.map((name) => config.text(name)).join()).toBe('here,10.0.0.1 ::1,warn,0.0.0.0');
    expect(rewriteConfig('log-level warn', new Map([['loglevel', 'info']]))).toBe('loglevel info');
  });

  test('accepts the lines that current versions of Redis and Valkey write', () => {
    const hash = createHash('sha256').update('pä ss').digest('hex');
    const stock = 'array-slice-size 4096\nhide-user-data-from-log yes\nsearch-workers 2\n';
    const user = `user default on sanitize-payload #${hash} ~* &* alldbs +@all`;
    expect(withFile(`${stock}${user}\nrequirepass "pä ss"`).text('requirepass')).toBe('pä ss');
    for (const password of ['new', '']) {
      const changes = new Map([['requirepass', password]]);
      const rewritten = rewriteConfig(`requirepass "pä ss"\n${user}`, changes);
      expect(withFile(rewritten).text('requirepass')).toBe(password);
    }
    const overridden = `requirepass "pä ss"\n${user}\nrequirepass new\nlog-format legacy`;
    expect(withFile(overridden).text('requirepass')).toBe('new');
    expect(withFile('user default on nopass ~* &* +@all').text('requirepass')).toBe('');
  });

  test('cluster-enabled applies, but yes is refused for a single node', () => {
    expect(withFile('cluster-enabled no').text('cluster-enabled')).toBe('no');
    expect(withFile('cluster-enabled yes\nnode-id 1').text('cluster-enabled')).toBe('yes');
    expect(() => withFile('cluster-enabled yes')).toThrow('this would be a separate server');
  });

  test('CONFIG REWRITE keeps comments and the order of settings', () => {
    const text = '# mine\ntimeout 5\n\n# port\nport 1\ntimeout 6\nrequirepass-file old\n';
    const changes = new Map([
      ['timeout', '7'],
      ['requirepass', 'two "words"'],
      ['requirepass-file', undefined],
    ]);
    const rewritten = rewriteConfig(text, changes);
    expect(rewritten).toBe(
      '# mine\ntimeout 7\n\n# port\nport 1\n\n# Added by CONFIG REWRITE\n' +
        'requirepass "two \\"words\\""\n',
    );
    expect(rewriteConfig(rewritten, changes)).toBe(rewritten);
    expect(withFile(rewritten).text('requirepass')).toBe('two "words"');
    expect(rewriteConfig('', new Map([['dir', '']]))).toContain('dir ""\n');
  });

  test('CONFIG REWRITE replaces the file with the values given to CONFIG SET', () => {
    const folder = mkdtempSync(join(tmpdir(), 'fencepost-config-'));
    const file = join(folder, 'my.conf');
    writeFileSync(file, 'port 1\n', { mode: 0o600 });
    const readFile = (path: string) => readFileSync(path, 'utf8');
    const config = read({ flags: { config: file, timeout: '3' }, readFile });
    expect(config.set([['maxclients', '9']])).toBeUndefined();
    expect(config.rewrite()).toBeUndefined();
    expect(readFile(file)).toBe('port 1\n\n# Added by CONFIG REWRITE\nmaxclients 9\n');
    expect(statSync(file).mode & 0o777).toBe(0o600);
    expect(readdirSync(folder)).toEqual(['my.conf']);
    rmSync(folder, { recursive: true });
    expect(config.rewrite()).toMatchObject({
      text: expect.stringContaining('ERR Rewriting config file: ENOENT'),
    });
    expect(read({}).rewrite()).toEqual(error('ERR The server is running without a config file'));
  });

  test('CONFIG REWRITE fails if a flag or variable would override a change', () => {
    const folder = mkdtempSync(join(tmpdir(), 'fencepost-config-'));
    const [file, secret] = [join(folder, 'my.conf'), join(folder, 'secret')];
    writeFileSync(file, 'timeout 1\n');
    writeFileSync(secret, 'old\n');
    const config = read({
      flags: { config: file, maxclients: '5' },
      environment: { FENCEPOST_REQUIREPASS_FILE: secret },
      readFile: (path) => readFileSync(path, 'utf8'),
    });
    config.set([['requirepass', 'new']]);
    expect(config.rewrite()?.text).toContain("FENCEPOST_REQUIREPASS_FILE would override 'require");
    writeFileSync(secret, 'new\n');
    config.set([['maxclients', '6']]);
    expect(config.rewrite()?.text).toContain("--maxclients would override 'maxclients'");
    expect(readFileSync(file, 'utf8')).toBe('timeout 1\n');
    config.set([['maxclients', '5']]);
    config.set([['timeout', '2']]);
    expect(config.rewrite()).toBeUndefined();
    expect(readFileSync(file, 'utf8')).toBe('timeout 2\n');
    rmSync(folder, { recursive: true });
  });
});

describe('readSettings', () => {
  test('a flag overrides its variable, and a variable overrides the default', () => {
    const environment = { FENCEPOST_PORT: '7001', FENCEPOST_DATA: '/from/variable' };
    const config = read({ flags: { port: '7002' }, environment });
    expect(config.number('port')).toBe(7002);
    expect(config.text('dir')).toBe('/from/variable');
    expect(config.text('bind')).toBe('127.0.0.1');
    expect(config.yes('protected-mode')).toBe(true);
  });

  test('an error for an invalid value names its flag or variable', () => {
    const refusal = (sources: Partial<SettingSources>) => () => read(sources);
    expect(refusal({ flags: { port: 'x' } })).toThrow(
      "--port: argument couldn't be parsed into an integer, got 'x'",
    );
    expect(refusal({ environment: { FENCEPOST_PORT: '70000' } })).toThrow(
      "FENCEPOST_PORT: argument must be between 0 and 65535 inclusive, got '70000'",
    );
    expect(refusal({ flags: { fsync: 'never' } })).toThrow('auto, on-loop, asynchronous');
    expect(refusal({ flags: { 'redis-version': '8' } })).toThrow('a version such as 8.4.0');
    expect(refusal({ flags: { host: ' ' } })).toThrow('at least one address');
    expect(refusal({ flags: { data: '' } })).toThrow('must name a folder');
    for (const flags of [{ port: '1' }, { partitions: '256' }, { 'lease-guard': '0' }]) {
      expect(refusal({ flags })).not.toThrow();
    }
    expect(refusal({ flags: { port: '' } })).toThrow(
      expect.objectContaining({ code: 'BAD_OPTION' }),
    );
  });

  test('a password is read from the first line of a file', () => {
    const flags = { 'requirepass-file': '/run/secret' };
    const config = read({ flags, readFile: (path) => `from ${path}\r\nmore\n` });
    expect(config.text('requirepass')).toBe('from /run/secret');
    expect(() => read({ flags, readFile: () => '\n' })).toThrow('first line of /run/secret is');
    expect(() => read({ flags })).toThrow('--requirepass-file: unexpected file access');
    const both = { ...flags, requirepass: 'x' };
    expect(() => read({ flags: both, readFile: () => 'y' })).toThrow('are both set');
  });
});

describe('CONFIG GET and SET', () => {
  test("matches case-insensitively and returns names in the client's spelling", () => {
    const config = new Config();
    expect(config.match(['SLOWLOG-*'])).toEqual([
      ['slowlog-log-slower-than', '10000'],
      ['slowlog-max-len', '128'],
    ]);
    expect(config.match(['Port', 'port'])).toEqual([
      ['Port', '7379'],
      ['port', '7379'],
    ]);
    expect(config.match(['*']).length).toBe(settings.length);
    expect(config.match(['nothing', 'p?rt', 'port'])).toEqual([['port', '7379']]);
  });

  test('sets all values or none, and notifies listeners', () => {
    const config = new Config();
    const seen: number[] = [];
    config.onChange('timeout', () => seen.push(config.number('timeout')));
    const pairs = [['timeout', '5'] as const, ['maxclients', '0'] as const];
    expect(config.set(pairs)?.text).toContain("argument 'maxclients'");
    expect(config.number('timeout')).toBe(0);
    expect(config.set([['TIMEOUT', '5']])).toBeUndefined();
    expect(seen).toEqual([0, 5]);
  });

  test('users can only come from client certificates if clients send any', () => {
    const config = new Config(new Map([['tls-auth-clients', 'no']]));
    const refusal = config.set([['tls-auth-clients-user', 'CN']]);
    expect(refusal?.text).toContain('CN needs client certificates');
    expect(new Config().set([['tls-auth-clients-user', 'CN']])).toBeUndefined();
  });

  test("a fixed setting can't be changed, but may be set to its current value", () => {
    const config = new Config();
    expect(config.set([['port', '7380']])?.text).toContain(cannotChange);
    expect(config.set([['appendonly', 'no']])?.text).toContain("can't set immutable config");
    expect(config.set([['save', '']])).toBeUndefined();
    expect(config.set([['appendonly', 'yes']])).toBeUndefined();
  });

  test('text is encoded as UTF-8', () => {
    const config = new Config(new Map([['dir', '/dätä']]));
    const bytes = Buffer.from('/dätä', 'utf8').toString('latin1');
    expect(config.match(['dir'])).toEqual([['dir', bytes]]);
    config.set([['requirepass', bytes]]);
    expect(config.text('requirepass')).toBe('/dätä');
  });
});
