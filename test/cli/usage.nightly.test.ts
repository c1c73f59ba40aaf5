import { expect, test } from 'vitest';
import { runMain } from '../harness/run-main.ts';

test.for([
  ['status', "did you mean 'fencepost cluster status' or 'fencepost get NAME'?"],
  ['list', "unknown command 'list': did you mean 'fencepost locks'?"],
  ['help ls', "unknown command 'ls': did you mean 'fencepost locks'?"],
  ['version', "did you mean 'fencepost --version'?"],
  ['release x', "'fencepost unlock NAME OWNER' or 'fencepost force NAME'?"],
  ['promote 4', "did you mean 'fencepost cluster promote'?"],
  ['cluster members', "did you mean 'fencepost cluster status'?"],
  ['histroy x', 'Did you mean history?'],
  ['--port 7301 get x', "option '--port' precedes the command: write it after 'get'"],
  ['-n run x -- true', "option '-n' precedes the command: write it after 'run'"],
  ['--json cluster status', "write it after 'cluster status'"],
  ['cluster --json status', "write it after 'cluster status'"],
  ['--url=redis://:secret@localhost get x', "option '--url' precedes the command"],
  ['--ttl 5s get x', "unknown option '--ttl' for 'get': it belongs to 'run', 'lock' and 'extend'"],
  ['--yes', "option '--yes' needs a command before it: 'force' or 'repair'"],
  ['get x --reason=secret', "unknown option '--reason' for 'get': it belongs to 'force'"],
  ['get x --nodes a', 'Did you mean --node?'],
  ['cluster init --json', "unknown option '--json' for 'cluster init'"],
  ['doctor --db 1', "unknown option '--db' for 'doctor'"],
  ['backup file --db 1', "unknown option '--db' for 'backup'"],
  ['cluster status --db 1', "unknown option '--db' for 'cluster status'"],
  ['backup file --check --node db-1', "connects to no server: remove '--node'"],
  ['backup file --from-folder data -p 7301', "connects to no server: remove '--port'"],
  ['run -z x -- true', /unknown option '-z'\n$/],
  ['run --tll 5s x -- true', /unknown option '--tll' \(Did you mean .*--ttl/],
  ['run --yes x -- true', "unknown option '--yes' for 'run': it belongs to 'force' and 'repair'"],
  ['run x -c true', "write -- sh -c 'CODE'"],
  ['run x echo -n a', "option '-n' follows the command: write -- before the command"],
  ['run -w 1 x echo --quiet', "option '--quiet' follows the command"],
  ['run x -- -n true', "option '-n' follows --: write the options of 'run' before the --"],
  ['run -n -w 1 x -- true', 'cannot be used with'],
  ['run -sx x -- true', 'cannot be used with'],
  ['run -w soon x -- true', 'Write seconds as 10 or 0.5'],
  ['run -E 256 x -- true', 'from 0 to 255'],
] as const)('`fencepost %s` explains the mistake', async ([line, advice]) => {
  const { code, stdout, stderr } = await runMain(line.split(' '));
  expect({ code, stdout }).toEqual({ code: 64, stdout: '' });
  expect(stderr).toMatch(/^fencepost: [^\n]+\n$/);
  expect(stderr).toMatch(advice);
  expect(stderr).not.toContain('secret');
});

test('the shell suggests only its own commands', async () => {
  const { stderr } = await runMain(['shell'], { input: 'status\n' });
  expect(stderr).toMatch(/unknown command 'status': did you mean 'get NAME'\?/);
});

test('the help lists every command in a group', async () => {
  const { code, stdout } = await runMain(['help']);
  const groups = stdout.split('\n\n').slice(3, 8);
  const namesOf = (group: string) => group.match(/^\S.*|(?<=^ {2})[a-z]+/gm)?.join(' ');
  expect(groups.map(namesOf)).toEqual([
    'Hold a lock: run lock extend unlock',
    'Find and free a lock: get locks waiters history force watch doctor',
    'Run a server or cluster: serve cluster backup restore grow repair',
    'Move from Redis: check import',
    'Explore: shell call dev demo completion help',
  ]);
  expect(stdout).not.toContain('Commands:');
  expect(code).toBe(0);
});
