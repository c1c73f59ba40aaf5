import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { askOnce } from '../../../test/harness/connection.ts';
import { withServer } from '../../harness/target.ts';
import { blocksOf, startGuideCluster } from '../guide.ts';
import { run } from '../run.ts';
import { pathOf, prepare } from './form.ts';

/* Installs the package outside the checkout, and runs the code of its README and its guide. */

const packageFolder = pathOf('../../../clients/go');
const installs = blocksOf(join(packageFolder, 'README.md'), 'sh');
const [example = '', fixture = ''] = blocksOf(join(packageFolder, 'README.md'), 'go');
const guide = blocksOf(pathOf('../../../docs/use/go.md'), 'go');

describe.skipIf(prepare().length === 0)('the package for Go', { timeout: 300_000 }, () => {
  let folder: string;
  let variables: Record<string, string>;

  /** Returns the folder of a new module with these files, after one of the README's installs. */
  async function install(files: Record<string, string>, way = 0): Promise<string> {
    const module = fs.mkdtempSync(join(folder, 'module-'));
    for (const [name, code] of Object.entries(files)) fs.writeFileSync(join(module, name), code);
    await run(['sh', '-ec', `go mod init example.com/app\n${installs[way]}`], module, variables);
    return module;
  }

  beforeAll(async () => {
    folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-go-'));
    const [CHECKOUT, GIT_CONFIG_GLOBAL] = [join(folder, 'checkout'), join(folder, 'gitconfig')];
    fs.cpSync(packageFolder, join(CHECKOUT, 'clients/go'), { recursive: true });
    fs.symlinkSync(pathOf('../../../bin/fencepost.js'), join(folder, 'fencepost'));
    const settings = [
      '[user]\nname = test\nemail = test@example.com',
      '[protocol]\nallow = never',
      '[protocol "file"]\nallow = always',
    ];
    fs.writeFileSync(GIT_CONFIG_GLOBAL, `${settings.join('\n')}\n`);
    const commit = 'git init -q && git add . && git commit -qm test && git rev-parse HEAD';
    const COMMIT = (await run(['sh', '-c', commit], CHECKOUT, { GIT_CONFIG_GLOBAL })).trim();
    const PATH = [folder, process.env.PATH].join(delimiter);
    variables = { CHECKOUT, URL: `file://${CHECKOUT}`, COMMIT, GIT_CONFIG_GLOBAL, PATH };
  });

  afterAll(() => fs.rmSync(folder, { recursive: true }));

  test("has the server's version", () => {
    const source = fs.readFileSync(join(packageFolder, 'locks.go'), 'utf8');
    expect(source).toContain(`const Version = "${fencepostVersion}"`);
    for (const commands of installs) expect(commands).toContain(`@v${fencepostVersion} `);
  });

  test.for([
    ['a checkout', 0],
    ['an archive', 1],
    ['a git URL', 2],
  ] as const)('installs from %s, and takes a lock', async ([, way]) => {
    await withServer({}, async ({ port }) => {
      const module = await install({ 'main.go': example.replace('7379', String(port)) }, way);
      expect(await run(['go', 'run', '.'], module)).toMatch(/^writing with token \d+\n$/);
      expect(await askOnce({ port }, ['KEYS', '*'], 30_000)).toEqual([]);
    });
  });

  test('passes the test in its README, whose fixture starts a server', async () => {
    const module = await install({ 'main.go': example, 'main_test.go': fixture });
    expect(await run(['go', 'test', '-v'], module, variables)).toContain('--- PASS: TestOnlyOne');
  });

  test('runs the examples of its guide on three nodes with TLS', async () => {
    const { group, files, withAddresses } = await startGuideCluster();
    const module = await install({ 'main.go': withAddresses(programOfGuide()), ...files });
    const output = await run(['go', 'run', '.'], module);
    expect(output.replace(/^redis: .*\n/gm, '').replace(/\d{13,}/g, 'N')).toBe(
      `${'saving with N\n'.repeat(3)}the leader is 10.0.0.7:8080\n`,
    );
    expect(await group.ask(1, 'KEYS', '*')).toEqual([]);
  });
});

/** The leader follows its own election, until it has seen itself. */
function programOfGuide(): string {
  const [connect, hold, several, elect, follow = '', trace] = guide;
  const imports = 'context crypto/tls crypto/x509 errors fmt log/slog os strings time'.split(' ');
  imports.push('fencepost.example/fencepost', 'github.com/redis/go-redis/v9');
  return `package main
    import (${imports.map((each) => `"${each}"`).join('; ')})
    func main() { if err := run(context.Background()); err != nil { panic(err) } }
    func save(ctx context.Context, token int64) error {
      fmt.Println("saving with", token)
      return ctx.Err()
    }
    func run(ctx context.Context) error {
      ${connect}
      ${trace}
      lead := func(ctx context.Context, _ int64) error {
        ${follow.replace('leader.Value)', '$&; break')}
        return nil
      }
      ${[hold, several, elect].join('if err != nil { return err }\n')}
      return err
    }`;
}
