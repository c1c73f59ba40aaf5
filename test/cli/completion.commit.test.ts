import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command, Option } from 'commander';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { complete } from '../../src/cli/completion.ts';
import { fencepostCommand } from '../harness/product.ts';
import { lacks } from '../harness/requirements.ts';
import { runMain } from '../harness/run-main.ts';

test.for([
  ['', /^words run lock .* completion help$/],
  ['-', /^words -V --version -h --help$/],
  ['--help cluster ', /^words setup apply status /],
  ['help ', /^words run lock /],
  ['nonsense ', /^words$/],
  ['cluster status --wait -', / --json /],
  ['get cluster ', /^words$/],
  ['lock x --owner -', /^words$/],
  ['locks --sort ', /^words age refusals blocked waiters$/],
  ['serve --log-level=', /^words debug info /],
  ['serve --join ', /^words yes no$/],
  ['dev --tokens-above ', /^words now$/],
  ['completion ', /^words bash zsh fish$/],
  ['serve --data ', /^folders$/],
  ['get x --cacert ', /^files$/],
  ['backup --port 1 --check ', /^files$/],
  ['backup - ', /^words$/],
  ['run -qw 5 x ', /^words --$/],
  ['run x -', / --ttl /],
  ['run x -- ', /^programs$/],
  ['run x -- ls --ttl -', /^files$/],
  ['run x ls -', /^files$/],
  ['call GET -', /^words$/],
] as const)('"fencepost %s" offers %s', async ([line, expected]) => {
  const { stdout } = await runMain(['__complete', ...line.split(' ')]);
  expect(stdout.replaceAll(/(\t.*)?\n/g, ' ').trim()).toMatch(expected);
});

test('hidden commands and options are not offered', () => {
  const program = new Command().addOption(new Option('--secret').hideHelp());
  program.command('secret', { hidden: true });
  expect(complete(program, ['']) + complete(program, ['-'])).not.toContain('secret');
});

test('the error for an unknown shell lists the known ones', async () => {
  expect(await runMain(['completion', 'tcsh'])).toEqual({
    code: 64,
    stdout: '',
    stderr: expect.stringMatching(/'tcsh'.*bash, zsh, fish/),
  });
});

const bash = 'bash --norc';
const zsh = 'zsh -f';
const compinit = 'autoload -U compinit && compinit -u';

/** The command that starts each shell, and the line that installs the completion. */
const setups = {
  bash: [bash, 'eval "$(fencepost completion bash)"'],
  zsh: [zsh, `${compinit}; eval "$(fencepost completion zsh)"`],
  fish: ['fish --no-config', 'fencepost completion fish | source'],
  fpath: [zsh, `fencepost completion zsh >bin/_fencepost; fpath+=(~/bin); ${compinit} -D`],
} as const;

/** The keys after `fencepost`, and the resulting arguments. A folder's slash is left out. */
type Case = readonly [keys: string, words: string];

const mainCase: Case = ['cluster stat\t--cacert my\t', 'cluster|status|--cacert|my file'];
const otherCases: readonly Case[] = [
  ['--vers\t', '--version'],
  ['locks --so\tbl\t', 'locks|--sort|blocked'],
  ['locks --sort=bl\t', 'locks|--sort=blocked'],
  ['dev --tokens-above=\t', 'dev|--tokens-above=now'],
  ['get x --cacert=my\t', 'get|x|--cacert=my file'],
  ['serve --data sto\t', 'serve|--data|store'],
  ['serve --data=sto\t', 'serve|--data=store'],
  ['backup --node a:1 --db=2 my\\ f\t', 'backup|--node|a:1|--db=2|my file'],
  ['get my\t', 'get|my'],
  // Fish adds no space after a dash.
  ["run 'a b':c \t fencepo\tmy\t", 'run|a b:c|--|fencepost|my file'],
  ['run x -- true --tt\t', 'run|x|--|true|--tt'],
];

describe.skipIf(lacks('script'))('in a terminal', () => {
  let home: string;

  beforeAll(() => {
    home = mkdtempSync(join(tmpdir(), 'fencepost-test-'));
    for (const name of ['bin', 'store']) mkdirSync(join(home, name));
    for (const name of ['my file', 'stock']) writeFileSync(join(home, name), '');
    symlinkSync(fencepostCommand, join(home, 'bin', 'fencepost'));
    const show = `#!/bin/sh\nshift; IFS='|'; echo "<<$*>>"\n`;
    writeFileSync(join(home, 'bin', 'show'), show, { mode: 0o755 });
  });

  afterAll(() => rmSync(home, { recursive: true, force: true }));

  async function check(setup: keyof typeof setups, cases: readonly Case[]): Promise<void> {
    const [start, install] = setups[setup];
    const env = { HOME: home, PATH: `${home}/bin:${process.env.PATH}`, TERM: 'xterm' };
    const terminal = spawn('script', ['-qec', start, '/dev/null'], { cwd: home, env });
    onTestFinished(() => void terminal.kill());
    let screen = '';
    terminal.stdout.on('data', (chunk: Buffer) => {
      screen += chunk.toString();
    });
    // Ctrl-A moves to the start of the line, so that `show` gets the words and nothing else runs.
    const lines = cases.map(([keys]) => `fencepost ${keys}\x01show `);
    terminal.stdin.write([install, ...lines, 'exit\n'].join('\n'));
    await once(terminal, 'close');
    const shown = [...screen.matchAll(/<<(.*?)\/?>>/g)].map(([, words]) => words);
    expect(shown).toEqual(cases.map(([, words]) => words));
  }

  for (const shell of ['bash', 'zsh', 'fish'] as const) {
    describe.skipIf(shell !== 'bash' && lacks(shell))(shell, () => {
      test('Tab completes a subcommand and a file', () => check(shell, [mainCase]));

      test('Tab completes every kind of word', { tags: 'nightly' }, () => check(shell, otherCases));
    });
  }

  test.skipIf(lacks('zsh'))('zsh loads a saved script', { tags: 'nightly' }, () =>
    check('fpath', [mainCase]),
  );
});
