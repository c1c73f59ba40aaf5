import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { afterAll, describe, expect, test } from 'vitest';
import { FencepostError } from '../../src/base/errors.ts';
import { readSavedLines } from '../../src/base/saved-text.ts';
import { storedSecret } from '../../src/cluster/cluster-identity.ts';
import { Config, readSettings, type SettingSources } from '../../src/config/config.ts';
import { rewriteConfig, rewriteConfigFile } from '../../src/config/config-file.ts';
import { readPasswordFile, readSecretFile } from '../../src/config/secret-files.ts';
import { createUsers } from '../../src/server/users.ts';
import { Connection } from '../harness/connection.ts';
import { startServer } from '../harness/server-process.ts';
import { seedOf } from '../seed.ts';

const seed = seedOf();
const folder = mkdtempSync(join(tmpdir(), 'fencepost-files-'));
afterAll(() => rmSync(folder, { recursive: true }));

function write(name: string, content: string | Buffer): string {
  writeFileSync(join(folder, name), content);
  return join(folder, name);
}

/** The ways to save lines as a file. */
const savers = fc
  .record({
    encoding: fc.constantFrom('utf8', 'utf16le', 'utf16be'),
    mark: fc.constantFrom('', '\ufeff'),
    end: fc.constantFrom('\n', '\r\n', '\r', '\r\r\n'),
    endsLast: fc.boolean(),
  })
  .map(({ encoding, mark, end, endsLast }) => (lines: readonly string[]): Buffer => {
    const text = (encoding === 'utf8' ? mark : '\ufeff') + lines.join(end) + (endsLast ? end : '');
    const bytes = Buffer.from(text, encoding === 'utf8' ? 'utf8' : 'utf16le');
    return encoding === 'utf16be' ? bytes.swap16() : bytes;
  });

const passwords = fc
  .array(fc.constantFrom(...'aZ9$\\=äß€密🔒'), { minLength: 1, maxLength: 8 })
  .map((characters) => `password-password-${characters.join('')}`);

function settingsOf(content: string | Buffer, sources: Partial<SettingSources> = {}) {
  const warnings: string[] = [];
  const warn = (text: string) => warnings.push(text);
  const all = {
    flags: { config: 'c' },
    environment: {},
    readFile: () => content,
    warn,
    ...sources,
  };
  return { config: new Config(readSettings(all), all), warnings };
}

const secretsOf = (content: string | Buffer): readonly string[] =>
  String(readSecretFile('s', () => content)).split('\n');

describe('however a file is saved', () => {
  test('it gives the same password, settings, secret and users', async () => {
    const property = fc.property(savers, passwords, (save, password) => {
      expect(readPasswordFile('p', () => save([password]))).toBe(password);
      const { config } = settingsOf(save(['# a comment', `requirepass ${password}`, '', 'port 1']));
      expect([config.text('requirepass'), config.number('port')]).toEqual([password, 1]);
      const secrets = secretsOf(save(['# Managed by a program', password]));
      expect(secrets).toContain(password);
      const others = secrets.filter((each) => !each.replaceAll('\0', '').includes('password-'));
      expect(others).toEqual([]);
      const file = write('acl', save(['# users', `user a on >${password}`, 'USER\tb\ton nopass']));
      const users = createUsers(new Config(new Map([['aclfile', file]])));
      expect(users.logIn('a', Buffer.from(password).toString('latin1'))).toBeDefined();
      expect([...users.all.keys()]).toEqual(['default', 'a', 'b']);
    });
    await fc.assert(property, { seed, numRuns: 200 });
  });

  test('any bytes are read or refused with the name of the file', async () => {
    const property = fc.property(fc.uint8Array({ maxLength: 60, size: 'max' }), (array) => {
      const bytes = Buffer.from(array);
      const readers = [
        () => readPasswordFile('my-file', () => bytes),
        () => readSecretFile('my-file', () => bytes),
        () => settingsOf(bytes, { flags: { config: 'my-file' } }),
      ];
      for (const read of readers) {
        try {
          read();
        } catch (failure) {
          expect(failure).toBeInstanceOf(FencepostError);
          expect(String(failure)).toContain('my-file');
        }
      }
    });
    await fc.assert(property, { seed, numRuns: 1_000 });
  });

  const utf16 = Buffer.from('\ufeffport 1\r\n', 'utf16le');

  test.each([
    ['UTF-32', 1, Buffer.from('\xff\xfe\0\0a\0\0\0', 'latin1')],
    ['UTF-16 without a mark', 1, Buffer.from('# a comment\nport 1', 'utf16le')],
    ['half a character', 1, utf16.subarray(0, 7)],
    ['UTF-16 after UTF-8', 2, Buffer.concat([Buffer.from('timeout 5\n'), utf16])],
    ['a value in Latin-1', 2, Buffer.from('port 1\nrequirepass päss', 'latin1')],
  ])('%s is refused in line %i', (_, line, bytes) => {
    expect(() => readSavedLines(bytes, 'f')).toThrow(
      `f, line ${line}: not text in UTF-8, or in UTF-16 with a byte order mark`,
    );
  });

  test('a comment in Latin-1 is skipped, and no rewrite destroys it', () => {
    const bytes = Buffer.from('# für Jörg\nport 1\n', 'latin1');
    expect(settingsOf(bytes).config.number('port')).toBe(1);
    const file = write('latin.conf', bytes);
    expect(() => rewriteConfigFile(file, new Map([['port', '2']]))).toThrow('line 1: not text');
    expect(readFileSync(file)).toEqual(bytes);
    const password = Buffer.from('#päss', 'latin1');
    expect(() => readPasswordFile('p', () => password)).toThrow('p, line 1: not text');
  });

  test('files that were joined with their marks give all users', () => {
    const file = write('acl', '\ufeffuser a on nopass\r\n\ufeffuser b on nopass\r\n');
    const users = createUsers(new Config(new Map([['aclfile', file]])));
    expect([...users.all.keys()]).toEqual(['default', 'a', 'b']);
  });

  test('ACL SAVE writes no file that the next start would refuse', () => {
    const path = write('acl', 'user a on');
    const { file } = createUsers(new Config(new Map([['aclfile', path]])));
    expect(() => file?.write('user a on ~\xff*\n')).toThrow("isn't UTF-8");
    expect(readFileSync(path, 'utf8')).toBe('user a on');
    file?.write('user a on ~\xc3\xa4*\n');
    expect(file?.read()).toBe('user a on ~\xc3\xa4*\n');
  });
});

describe('a secret file', () => {
  const secret = '0123456789abcdef';

  test.each([
    '# Managed by Ansible',
    '#',
    '#old',
    '####################',
    '; written by a program',
  ])('has no secret in the comment %s', (comment) => {
    expect(secretsOf(`${comment}\n${secret}\n`)).toEqual([secret]);
    expect(() => secretsOf(`${comment}\n`)).toThrow('s contains no secret');
  });

  test('is refused if a line could be a comment or a secret', () => {
    expect(() => secretsOf(`${secret}\n#${secret}`)).toThrow('s, line 2: this could be a comment');
    expect(() => secretsOf(`${secret}\nshort`)).toThrow('s, line 2: the secret is shorter');
    expect(() => secretsOf(`${secret}\n`.repeat(3))).toThrow('s, line 3: a third secret');
  });

  test('is refused if it has raw bytes', () => {
    const random = Buffer.from(`\x9c\xff${secret}\xe4`, 'latin1');
    expect(() => secretsOf(random)).toThrow('s, line 1: not text in UTF-8');
  });

  test('has the same secret in UTF-16', () => {
    expect(secretsOf(Buffer.from(`\ufeff${secret}`, 'utf16le'))).toEqual([secret]);
  });

  test('loses the comment that a release stored in the data folder', async () => {
    write('cluster-secret', `# Managed by Ansible\n${secret}`);
    expect(String(storedSecret(folder))).toBe(secret);
  });
});

describe('a password file', () => {
  test.each(['hunter ', '"hunter"', 'hunter # mine'])('keeps %j, with a warning', (password) => {
    const { config, warnings } = settingsOf(`${password}\n`, {
      flags: { 'requirepass-file': 'p' },
    });
    expect(config.text('requirepass')).toBe(password);
    expect(warnings).toEqual([
      expect.stringMatching(/^p, line 1: the password includes(?!.*hunt)/),
    ]);
  });

  test('may start with #, but not with a comment', () => {
    expect(readPasswordFile('p', () => '#hunter\n')).toBe('#hunter');
    for (const text of ['# Managed by Ansible\n', '#managed\nhunter\n']) {
      expect(() => readPasswordFile('p', () => text)).toThrow('p, line 1: this looks like a comm');
    }
  });
});

describe('a configuration file', () => {
  test("has Redis' escapes, and CONFIG REWRITE keeps every password", async () => {
    expect(settingsOf('requirepass "p\\xc3\\xa4ss"').config.text('requirepass')).toBe('päss');
    const property = fc.property(fc.string({ unit: 'binary' }), (password) => {
      const text = rewriteConfig('', new Map([['requirepass', password]]));
      expect(settingsOf(text).config.text('requirepass')).toBe(password);
    });
    await fc.assert(property, { seed, numRuns: 500 });
  });

  test('from Redis gives one line about the settings that have no meaning here', () => {
    const { config, warnings } = settingsOf(
      'bind * -::*\ndaemonize yes\nloglevel notice\nsave 60 1\nsave 9 9\nappendonly yes\n' +
        'maxmemory-policy allkeys-lru\nslave-priority 1\nreplicaof no one\nmasterauth hunter\n',
    );
    expect([config.hosts, config.text('loglevel')]).toEqual([['*', '-::'], 'info']);
    expect(config.match(['maxmemory-policy'])).toEqual([['maxmemory-policy', 'noeviction']]);
    expect(warnings).toEqual([
      'c: ignoring settings that have no meaning here: ' +
        'daemonize, save, maxmemory-policy, slave-priority, replicaof, masterauth',
    ]);
  });

  test('without settings causes a warning', () => {
    expect(settingsOf('').warnings).toEqual(['c contains no settings']);
  });

  test('reports all errors at once, and no password', () => {
    const text = 'requirepass=hunter\nhunter\nrequirepass a hunter\nuser a >hunter\nport 1\nport x';
    expect(() => settingsOf(text)).toThrow(/^(c, line [1-46]: (?!.*hunter).*\n?){5}$/);
  });

  test('includes other files, and CONFIG REWRITE overrides them', () => {
    const other = write('other.conf', 'timeout 2\nmaxclients 2\nrequirepass-file /missing\n');
    const text = `\ufefftimeout 1\r\ninclude "${other}"\r\nmaxclients 3\r\n`;
    const file = write('main.conf', Buffer.from(text, 'utf16le'));
    const readFile = (path: string) => (path === '/missing' ? 'old' : readFileSync(path));
    const read = () => settingsOf('', { flags: { config: file }, readFile }).config;
    const config = read();
    expect([config.number('timeout'), config.number('maxclients')]).toEqual([2, 3]);
    config.set([['timeout', '4'] as const, ['requirepass', 'new'] as const]);
    expect(config.rewrite()).toBeUndefined();
    expect([read().number('timeout'), read().text('requirepass')]).toEqual([4, 'new']);
    expect(readFileSync(file, 'utf8')).toMatch(/^include .*\nmaxclients 3\n/);
  });

  test.each([
    ['FENCEPOST_REQUIREPASS', 'requirepass'],
    ['FENCEPOST_REQUIREPASS_FILE', 'requirepass'],
    ['FENCEPOST_ACLFILE', 'aclfile'],
    ['FENCEPOST_CLUSTER_SECRET_FILE', 'cluster-secret-file'],
  ])('refuses an empty %s that overrides %s', (variable, name) => {
    const environment = { [variable]: '' };
    expect(() => settingsOf(`${name} x`, { environment })).toThrow(
      `${variable} is empty and overrides '${name}'`,
    );
    expect(settingsOf('port 1', { environment }).warnings).toEqual([]);
  });

  test('refuses an empty flag that overrides the password of a variable', () => {
    const environment = { FENCEPOST_REQUIREPASS: 'x' };
    expect(() => settingsOf('', { flags: { requirepass: '' }, environment })).toThrow(
      '--requirepass is empty and overrides FENCEPOST_REQUIREPASS',
    );
  });

  test('only warns if an empty variable clears another setting', () => {
    const { warnings } = settingsOf('guard-locks x', {
      environment: { FENCEPOST_GUARD_LOCKS: '' },
    });
    expect(warnings).toEqual([expect.stringContaining("is empty and overrides 'guard-locks'")]);
  });
});

test.each([
  ['user a on >hunter\t~*', 'line 1: a tab follows a password'],
  ['user a on +@all ~a\u00a0-flushall', 'line 1: a no-break space'],
])('an ACL file is refused if a rule would be lost: %j', (line, message) => {
  const config = new Config(new Map([['aclfile', write('acl', line)]]));
  expect(() => createUsers(config)).toThrow(message);
});

test('a server keeps rules for missing commands, and warns if the ACL file differs', {
  tags: 'nightly',
}, async () => {
  const rules = '+@all -debug -function|flush -json.set -@search +debug|sleep';
  const admin = `user admin on >a ~* &* ${rules}\n`;
  const args = ['--aclfile', write('users.acl', `${admin}user former on >b\n`)];
  const logOfStart = async (): Promise<string> => {
    const server = await startServer({ dataFolder: join(folder, 'data'), args });
    const connection = await Connection.open(server.port);
    try {
      expect(await connection.send('ACL', 'SETUSER', 'admin')).toBe('OK');
      expect(String(await connection.send('ACL', 'LIST'))).toContain(rules);
      expect(String(await connection.send('ACL', 'SETUSER', 'x', '-debgu'))).toContain('Unknown');
      server.signal('SIGUSR1');
      await expect.poll(() => server.output).toContain('ignored SIGUSR1');
      expect(server.output).not.toContain('Debugger');
      return server.output;
    } finally {
      connection.close();
      await server.stop();
    }
  };
  expect(await logOfStart()).not.toContain('ACL file differs');
  expect(await logOfStart()).not.toContain('ACL file differs');
  write('users.acl', admin);
  expect(await logOfStart()).not.toContain('ACL file differs');
  write('users.acl', `${admin}user former on >b\n`);
  expect(await logOfStart()).toMatch(/warn +the ACL file differs .* users=\["former"\]/);
  write('users.acl', '');
  expect(await logOfStart()).toContain('the ACL file contains no users');
});
