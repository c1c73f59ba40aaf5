import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';

function read(name: string): string {
  return readFileSync(new URL(`../../deploy/${name}`, import.meta.url), 'utf8');
}

/** Returns the script that the image installs as `fencepost`. */
function imageLauncher(): string {
  const dockerfile = read('Dockerfile').replaceAll('\\\n', '');
  const [, print = ''] = /^RUN (printf .*?) > \/usr\/local\/bin\/fencepost/m.exec(dockerfile) ?? [];
  return spawnSync('sh', ['-c', print], { encoding: 'utf8' }).stdout;
}

describe("V8's young generation", () => {
  const { scripts } = JSON.parse(read('../package.json'));
  const unit = /^ExecStart=\/usr\/bin\/(.*)/m.exec(read('fencepost.service'))?.[1] ?? '';

  /** Runs a script that starts the server, and returns the size of a semi-space instead, in MiB. */
  function semiSpaceOf(script: string, options = ''): number {
    // The heap consists of the old generation and the size of three semi-spaces.
    const print = "-p '(v8.getHeapStatistics().heap_size_limit / 2 ** 20 - 100) / 3'";
    const probe = script.replace(/\S*bin\/fencepost\.js.*/, print);
    const env = { PATH: process.env.PATH, NODE_OPTIONS: `--max-old-space-size=100 ${options}` };
    return Number(spawnSync('sh', ['-c', probe], { env, encoding: 'utf8' }).stdout);
  }

  test.each([
    ['the unit', unit],
    ['the image', imageLauncher()],
    ['npm start', scripts.start],
  ])('has semi-spaces of 16 MiB with %s', (_, script) => {
    expect(script).toContain('--max-semi-space-size=16');
    expect(semiSpaceOf(script)).toBe(16);
  });

  test('has the size in NODE_OPTIONS, if the image gets one', () => {
    expect(semiSpaceOf(imageLauncher(), '--max-semi-space-size=4')).toBe(4);
  });
});

test.each([
  ['tcp://10.96.0.7:80', '8379'],
  ['9000', '9000'],
])('with FENCEPOST_HTTP_PORT=%s, the image opens port %s', (value, port) => {
  const script = imageLauncher().replace(/^exec node .*/m, 'printenv FENCEPOST_HTTP_PORT');
  const env = { PATH: process.env.PATH, FENCEPOST_HTTP_PORT: value };
  expect(spawnSync('sh', ['-c', script], { env, encoding: 'utf8' }).stdout).toBe(`${port}\n`);
});

test('the image and the manifest listen on IPv4, and on IPv6 if the system has it', () => {
  expect(read('Dockerfile')).toContain('FENCEPOST_HOST="* -::"');
  expect(read('kubernetes.yaml')).toContain("FENCEPOST_PEER_HOST, value: '::'");
});
