import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command } from 'commander';
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { writeError } from '../../src/cli/exit-codes.ts';
import { createProgram, main } from '../../src/cli/main.ts';
import { runMain } from '../harness/run-main.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

const password = 'hunter2';

afterEach(() => {
  vi.restoreAllMocks();
  vi.unstubAllEnvs();
});

/** Records the output of this process, until the mocks are restored. */
function record() {
  const output = { stdout: '', stderr: '' };
  for (const name of ['stdout', 'stderr'] as const) {
    vi.spyOn(process[name], 'on').mockReturnThis();
    vi.spyOn(process[name], 'write').mockImplementation((text) => {
      output[name] += text;
      return true;
    });
  }
  return output;
}

/** Runs the command line up to the action, and returns the options and operands that it gets. */
async function parse(args: readonly string[]) {
  const output = record();
  const { action } = Command.prototype;
  let taken: { options: unknown[]; operands: string[] } | undefined;
  vi.spyOn(Command.prototype, 'action').mockImplementation(function (this: Command) {
    return action.call(this, () => {
      taken = { options: Object.values(this.opts()).flat(), operands: this.args };
    });
  });
  const code = await main(args);
  vi.restoreAllMocks();
  return { code, taken, ...output };
}

/** Returns each subcommand's name, its required options, and its operands. */
function callsOf(command: Command, path: string[] = []): [string[], string[], string[]][] {
  if (command.commands.length > 0)
    return command.commands.flatMap((each) => callsOf(each, [...path, each.name()]));
  const required = command.options.filter(({ mandatory }) => mandatory);
  const operands = command.registeredArguments.map(({ argChoices }) => argChoices?.[0] ?? 'x');
  return [[path, required.flatMap(({ long = '' }) => [long, '5s']), operands]];
}

describe.each(callsOf(createProgram([], () => {})))('%j', (path, required, operands) => {
  const words = [...path, ...required, ...operands];
  const places = new Set([0, 1, path.length, words.length]);

  test("the help doesn't offer -h for the help", async () => {
    expect((await parse([...path, '--help'])).stdout).toMatch(/^ +--help /m);
  });

  test('-h without a host never succeeds', async () => {
    expect(await parse([...path, '-h'])).toMatchObject({ code: 64, taken: undefined });
    for (const at of places) {
      if (path[0] === 'call' && at === words.length) continue;
      const args = words.toSpliced(at, 0, '-h', '-p', '7301');
      expect(await parse(args), args.join(' ')).toMatchObject({ code: 64, taken: undefined });
    }
  });

  test.each([password, '20240131'])('refuses -p %s without printing it', async (value) => {
    for (const at of [0, path.length]) {
      const { code, stdout, stderr } = await parse(words.toSpliced(at, 0, '-p', value));
      expect([code, stderr]).toEqual([64, expect.stringContaining("'-p' needs a port")]);
      expect(stdout + stderr).not.toContain(value);
    }
  });

  test.each([
    ['-h', 'db-1'],
    ['-p', '7301'],
    ['-a', password],
    ['-u', `redis://app:${password}@db-1`],
    ['-nh', 'db-1'],
    ['-z', '1'],
    ['--port', '7301'],
    ['--limit', '100'],
  ])('uses %s %s or fails, wherever it stands', async (flag, value) => {
    for (const at of places) {
      const args = words.toSpliced(at, 0, flag, value);
      const { code, taken, stdout, stderr } = await parse(args);
      const line = args.join(' ');
      expect(stdout + stderr, line).not.toContain(password);
      if (code !== 0)
        expect([taken, stderr], line).toEqual([undefined, expect.stringMatching(/./)]);
      else if (path[0] === 'call' && at === words.length) expect(taken?.operands).toContain(flag);
      else expect(taken?.options.map(String), line).toContain(value);
      if (path[0] === 'run' && at === words.length) expect(code, line).toBe(64);
    }
  });
});

test.each([
  '-h',
  'help lock',
  'lock x --help',
  'lock x -h --help',
  '--help lock',
  '--lock x --help',
  '-h db-1 lock --help',
])('`fencepost %s` shows the help', async (line) => {
  const stdout = expect.stringContaining('Usage:');
  expect(await parse(line.split(' '))).toMatchObject({ code: 0, taken: undefined, stdout });
});

test.each([
  'cluster -h',
  '-p 7301 lock -h',
  '-h lock',
  '-h lock x',
  '-h cluster status',
  '-p 7301 -h lock x',
  'cluster -h status',
  'lock lock -h',
  'lock -p 7301 -h',
  'lokc -h',
  '-h locks -p 7301 KLOCK x',
  '-h --lock x',
  '--lock x -h',
  'run x -h -- job --help',
  '-h run x -- job --help',
  '-h call SET x --help',
])('`fencepost %s` shows the help, and fails', async (line) => {
  expect(await parse(line.split(' '))).toEqual({
    code: 64,
    taken: undefined,
    stdout: expect.stringContaining('Usage:'),
    stderr: expect.stringContaining("option '-h' has no host"),
  });
});

test('`lock --json` prints its failure after a -h without a host', async () => {
  expect((await parse(['lock', 'x', '--json', '-h'])).stdout).toMatch(/{"isAcquired":false}\n$/);
});

test.each([
  ['lock x -h dev', 'dev', ['x']],
  ['-h dev lock x -h db-1', 'db-1', ['x']],
  ['lock x --node a --node b', 'a', ['x']],
  ['lock x --owner me --owner me', 'me', ['x']],
  ['serve --port 1 --port 2', '2', []],
  ['-h dev lock x', 'dev', ['x']],
  ['-h cluster -p 1 cluster status', 'cluster', []],
  ['lock -h db-1 -n 2', 'db-1', ['2']],
  ['run -h db-1 -n 2 job x', 'db-1', ['2', 'job', 'x']],
  ['run -h db-1 -n 2 -- job -n 2', 'db-1', ['2', 'job', '-n', '2']],
  ['lock x --owner -h', '-h', ['x']],
  ['-a -h get x', '-h', ['x']],
  ['-h db-1 --lock x', 'db-1', []],
  ['-h db-1 run x -- job -h other --lock y', 'db-1', ['x', 'job', '-h', 'other', '--lock', 'y']],
  ['run x -h db-1 job', 'db-1', ['x', 'job']],
  ['-h db-1 call RPUSH l -h other', 'db-1', ['RPUSH', 'l', '-h', 'other']],
])('`fencepost %s` has the value %s', async (line, value, operands) => {
  const taken = { options: expect.arrayContaining([value]), operands };
  expect(await parse(line.split(' '))).toMatchObject({ code: 0, taken });
});

test.each([
  ['run x job --limit 100', "option '--limit' follows the command: write -- before"],
  ['run x job --help', 'an option follows the command'],
  ['lock x --node ', 'It must be HOST:PORT or a URL'],
  ['lock x --node ,', 'It must be HOST:PORT or a URL'],
  ['lock x --owner ', "option '--owner' is empty"],
  ['lock x --user=', "option '--user' is empty"],
  ['cluster setup --prefix ', "option '--prefix' is empty"],
  ['restore file --aclfile ', "option '--aclfile' is empty"],
  ['lock x --ttl 5s --ttl 1h', "option '--ttl' has two different values"],
  ['lock x -w 1 -w 2', "option '-w' has two different values"],
  ['force x --owner a --owner b', "option '--owner' has two different values"],
  ['run x job -h', "option '-h' follows the command"],
  ['run x job -h db', "option '-h' follows the command"],
  ['run x --bogus job -h', "option '-h' follows the command"],
  ['lock x -h ', "option '-h' has an empty value"],
  ['-h db-1 -p 7301', "option '-h' needs a command"],
  ['-h db-1 --port 7301 lock x', "option '--port' precedes the command"],
  ['--tls -h db-1 run x -- job -h', "option '--tls' precedes the command"],
  ['-h dev --tls lock x', "option '--tls' precedes the command"],
  ['--no-auth-warning -h db-1 lock x', "unknown option '--no-auth-warning'"],
  ['cluster --json -h db-1 status', "option '--json' precedes the command"],
  ['-p 7301 -h db-1 PING', "did you mean 'fencepost call PING'?"],
  ['-p 7301 KLOCK x', "did you mean 'fencepost call KLOCK'?"],
  ['set x 1', "did you mean 'fencepost call set'?"],
  ['-n 2 lock x', 'write --db NUMBER'],
  ['-p 7301 -n 2 GET x', 'write --db NUMBER'],
  ['lock -n 2 x', 'write --db NUMBER'],
  ['lock x -n 2', 'write --db NUMBER'],
  ['run -n 2 x -- job', 'write --db NUMBER'],
  ['call -n 2 GET x', 'write --db NUMBER'],
  ['lokc x -h db-1', "unknown command 'lokc'"],
  ['-h db-1 cluster statu', "unknown command 'statu'"],
  ['-h db-1 ping', "did you mean 'fencepost call PING'?"],
])('`fencepost %s` is refused', async (line, problem) => {
  const stderr = expect.stringContaining(problem);
  expect(await parse(line.split(' '))).toMatchObject({ code: 64, stdout: '', stderr });
});

test.each([`-na${password}`, `-na ${password}`, `-a${password}`, `-u :${password}@db-1`])(
  'run warns of the password in %s, and hides it',
  async (option) => {
    const { stderr } = await parse(`run ${option} x job`.split(' '));
    expect(stderr).toContain('using a password');
    expect(stderr).not.toContain(password);
  },
);

test.each([
  `env MYSQL_PWD=${password} ./dump --ttl 5m`,
  `./dump -5 - ${password} --tls`,
  `curl --user app:${password}`,
  `curl --user=app:${password}`,
  `mysql -p${password}`,
  `mysql -p ${password}`,
  `./dump --${password}`,
  `./dump -----${password}`,
  `./dump --key ${password}`,
  `./dump --url https://localhost/${password}`,
])('run refuses the job `%s` without --, and prints no secret', async (job) => {
  const { code, taken, stdout, stderr } = await parse(`run x ${job}`.split(' '));
  expect([code, taken, stderr]).toEqual([64, undefined, expect.stringContaining('write -- ')]);
  expect(stdout + stderr).not.toContain(password);
});

test('--lock with two names acquires neither', async () => {
  const result = await parse('--lock a --lock b'.split(' '));
  expect(result).toMatchObject({ code: 64, taken: undefined, stdout: 'f0 not acquired\n' });
});

test.each(['run x --ttl soon ./dump', 'run x --ttl soon -- ./dump --key k'])(
  '`fencepost %s` quotes the invalid value, because it takes none from the job',
  async (line) => {
    const stderr = expect.stringContaining("'soon' is invalid");
    expect(await parse(line.split(' '))).toMatchObject({ code: 64, stderr });
  },
);

test('run quotes no word of the job after a late --', async () => {
  const { code, stderr } = await runMain(['run', 'x', './dump', '--', `--${password}`]);
  expect([code, stderr]).toEqual([64, expect.stringContaining('then --, then the command')]);
  expect(stderr).not.toContain(password);
});

test('a surplus argument is not quoted, because it may be a password', async () => {
  const { code, stderr } = await runMain(['get', 'x', password]);
  expect([code, stderr]).toEqual([64, expect.stringMatching(/too many arguments.*got 2\.\n$/)]);
});

test('a refused default address names the other addresses at hand', () => {
  const [folder, before] = [mkdtempSync(join(tmpdir(), 'fencepost-test-')), process.cwd()];
  onTestFinished(() => {
    process.chdir(before);
    rmSync(folder, { recursive: true });
  });
  process.chdir(folder);
  const hintOf = (port: number): string => {
    const output = record();
    writeError(`connect ECONNREFUSED 127.0.0.1:${port}`);
    return output.stderr.replace(/^[^;\n]*/, '').trim();
  };
  expect(hintOf(7379)).toBe('');
  writeFileSync('cluster.env', '');
  vi.stubEnv('FENCEPOST_URL', `redis://:${password}@db-1`);
  expect(hintOf(7379)).toMatch(/\. \.\/cluster\.env.*FENCEPOST_URL/);
  expect([hintOf(7301), hintOf(7379).includes(password)]).toEqual(['', false]);
});

test('a misspelt variable keeps a command from using the default server', async () => {
  const env = { FENCEPOST_NODE: '127.0.0.1:1', FENCEPOST_PORT: '1' };
  const stderr = expect.stringContaining('FENCEPOST_NODE: write FENCEPOST_NODES');
  expect(await runMain(['lock', 'x'], { env })).toMatchObject({ code: 64, stderr });
});

function fileOf(content: string): string {
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-test-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, 'password'), content);
  return join(folder, 'password');
}

describe('with a server', () => {
  let server: ServerProcess;

  beforeAll(async () => {
    server = await startServer({ env: { FENCEPOST_REQUIREPASS: password } });
  });

  afterAll(() => server.stop());

  test('the options of redis-cli connect and log in, with a warning', async () => {
    const login = ['-h', '127.0.0.1', '-p', `${server.port}`, '-a', password];
    const warning = expect.stringMatching(/^fencepost: warning: using a password [^\n]*\n/);
    expect(await runMain([...login, 'lock', 'deploy'])).toMatchObject({ code: 0, stderr: warning });
    expect(await runMain(['lock', 'deploy', ...login])).toMatchObject({ code: 75 });
    const url = `redis://:${password}@127.0.0.1:${server.port}`;
    const exists = await runMain(['-u', url, 'call', 'EXISTS', 'deploy']);
    expect(exists).toEqual({ code: 0, stdout: '(integer) 1\n', stderr: warning });
  });

  test.each([
    ['lock', ['x']],
    ['call', ['PING']],
    ['doctor', []],
    ['cluster status', []],
    ['backup', ['-']],
    ['check', []],
  ])(
    'a failed login of `%s` names a space at the end of the password file',
    async (command, operands) => {
      const login = ['-p', `${server.port}`, '--requirepass-file', fileOf(`${password} \n`)];
      const { code, stderr } = await runMain([...command.split(' '), ...login, ...operands]);
      expect(code).not.toBe(0);
      expect(stderr).toMatch(/WRONGPASS.*the password includes the spaces at its start or end/);
      expect(stderr).not.toContain(password);
    },
  );

  test('a correct password that ends with a space gets no warning', async () => {
    const env = { FENCEPOST_PORT: `${server.port}`, FENCEPOST_REQUIREPASS: password };
    await runMain(['call', 'ACL', 'SETUSER', 'app', 'on', '>word ', '+@all'], { env });
    const args = ['call', '--user', 'app', '--requirepass-file', fileOf('word \n'), 'PING'];
    expect(await runMain(args, { env })).toMatchObject({ code: 0, stderr: '' });
  });

  test('-h HOST fails in the shell', async () => {
    const result = await runMain(['shell', '-p', `${server.port}`], { input: 'lock x -h db-1\n' });
    expect(result).toMatchObject({ code: 64, stdout: '' });
  });

  test.each([
    ['lock --help', 0],
    ['lock -h', 64],
    ['lock x -h', 64],
  ])('`%s` shows the help in the shell, which exits with %i', async (line, code) => {
    const result = await runMain(['shell', '-p', `${server.port}`], { input: `${line}\n` });
    expect(result).toMatchObject({ code, stdout: expect.stringContaining('Usage:') });
  });

  const runOnServer = (line: string) =>
    runMain(line.split(' '), {
      env: { FENCEPOST_PORT: `${server.port}`, FENCEPOST_REQUIREPASS: password },
    });

  test.each([
    ['locks redis://db-1', "write -u before a server's URL"],
    [`lock redis://:${password}@db-1`, "write -u before a server's URL"],
    ['--get-lock redis://db-1', "write -u before a server's URL"],
    ['call DEL kept -h db-1', '-h follows the command'],
    ['call DEL kept -h', '-h follows the command'],
    ['call DEL kept -p', '-p follows the command'],
    ['call DEL kept -n 2', '-n follows the command'],
    ['call DEL kept --help', '--help follows the command'],
    [`call DEL kept -a ${password}`, '-a follows the command'],
    [`call DEL kept -u redis://:${password}@db-1`, '-u follows the command'],
  ])('`%s` is refused, and changes nothing', async (line, problem) => {
    await runOnServer('call SET kept 1');
    const { code, stdout, stderr } = await runOnServer(line);
    expect([code, stderr]).toEqual([64, expect.stringContaining(problem)]);
    expect(stdout + stderr).not.toContain(password);
    expect((await runOnServer('call EXISTS kept')).stdout).toBe('(integer) 1\n');
  });

  test.each([
    'get https://example.com/page',
    'get --quoted-input "redis://db-1"',
    'call SET a -h NX',
    'call -- DEL a -h db-1',
  ])('`%s` works', async (line) => {
    expect(await runOnServer(line)).toMatchObject({ code: 0, stderr: '' });
  });
});
