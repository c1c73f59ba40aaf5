import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { askOnce } from '../../../test/harness/connection.ts';
import { startGuideCluster } from '../guide.ts';
import { run } from '../run.ts';
import { inTurn, prepare } from './form.ts';

/* Installs the C# package outside the checkout, and runs the code of its README and its guide. */

const root = join(import.meta.dirname, '../../..');
const readme = 'clients/dotnet/README.md';
const guide = 'docs/use/csharp.md';
const hasDotnet = prepare().length > 0;

describe.skipIf(!hasDotnet)('the C# package', { timeout: 900_000 }, () => {
  test('passes its own check', async () => {
    const output = await run(inTurn('clients/dotnet/check'), root);
    expect(output).toContain('ok AnOwnerRecorderFindsTheTokenOfAnotherLibrary');
  });

  test("installs from an archive, and runs the README's example on its fixture", async () => {
    const { folder, env, shell } = createProject();
    const sources = await shell('dotnet nuget list source');
    const [, usual = ''] = /\d+\.\s+(.+) \[Enabled\]/.exec(sources) ?? [];
    const config = blockWith(readme, 'USUAL-SOURCE').replace('USUAL-SOURCE', usual);
    writeFileSync(join(folder, 'nuget.config'), config);
    await shell(blockWith(readme, 'dotnet pack'));
    const example = blockWith(readme, 'RunAsync')
      .replace('await using var connection', 'using var server = new LockServer();\n$&')
      .replace('"127.0.0.1:7379"', 'server.Address');
    writeFileSync(join(folder, 'Program.cs'), `${example}Console.WriteLine(server.Address);`);
    writeFileSync(join(folder, 'LockServer.cs'), blockWith(readme, 'class LockServer'));
    const output = await shell('dotnet run');
    expect(output).toMatch(/^working with the token \d+$/m);
    const port = Number(/^127\.0\.0\.1:(\d+)$/m.exec(output)?.[1]);
    expect(await askOnce({ port }, ['PING'], 1_000)).toBeUndefined();
    const installed = readdirSync(join(env.NUGET_PACKAGES, 'fencepost'));
    const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
    expect(installed).toEqual([version]);
  });

  test("installs from a checkout, and runs the guide's code while a node is down", async () => {
    const { folder, shell } = createProject();
    await shell(blockWith(readme, 'dotnet add reference'));
    writeFileSync(join(folder, 'Program.cs'), programOfGuide());
    await shell('dotnet build --output built');
    const setups = [
      { clusterEnabled: 'yes', extra: '', type: 'Cluster' },
      { clusterEnabled: 'auto', extra: '', type: 'Standalone' },
      { clusterEnabled: 'auto', extra: ',serviceName=mymaster', type: 'Standalone' },
    ];
    for (const { clusterEnabled, extra, type } of setups) {
      const { group, nodes } = await startCluster(folder, clusterEnabled);
      // On a busy machine, the first TLS handshake of .NET can exceed the default of five seconds.
      const options = `${nodes},connectTimeout=20000${extra}`;
      const output = await run(['dotnet', 'built/App.dll', options], folder);
      expect(output).toContain(`connected to ${type}`);
      expect(output.match(/^saved \d+$/gm)).toHaveLength(3);
      expect(output).toContain('the leader is 10.0.0.7:8080');
      expect(output).toMatch(/^app:traced: Released after/m);
      expect(await group.ask(2, 'KEYS', 'app:*')).toEqual([]);
      await group.stop();
    }
  });
});

/** Returns the only code block of a page that contains the text. */
function blockWith(page: string, text: string): string {
  const markdown = readFileSync(join(root, page), 'utf8');
  const blocks = Array.from(markdown.matchAll(/^```\w*\n(.*?)^```$/gms), ([, code = '']) => code);
  const found = blocks.filter((code) => code.includes(text));
  expect(found, `the blocks of ${page} with "${text}"`).toHaveLength(1);
  return found[0] ?? '';
}

function programOfGuide(): string {
  return `${blockWith(guide, 'TrustIssuer').replace(/"10\.0\.0\.1:[\d.:,]+/, 'args[0] + ",')}
    var node = connection.GetServers().First(each => each.IsConnected);
    Console.WriteLine($"connected to {node.ServerType}");
    var cancellation = CancellationToken.None;
    ${blockWith(guide, 'RunAsync')}
    ${blockWith(guide, 'ReleaseAsync')}
    ${blockWith(guide, 'CampaignAsync')}
    ${blockWith(guide, 'FollowAsync').replace(/\}\n$/, 'break; }')}
    ${blockWith(guide, 'OnEvent')}
    await (await traced.AcquireAsync("app:traced")).ReleaseAsync();
    static Task SaveAsync(long token, CancellationToken stop) =>
      Console.Out.WriteLineAsync($"saved {token}");
    static Task LeadAsync(long token, CancellationToken stop) => Task.Delay(1, stop);`;
}

/** Creates an application, and beside it a copy of the package's source. */
function createProject() {
  const parent = mkdtempSync(join(tmpdir(), 'fencepost-dotnet-'));
  onTestFinished(() => rmSync(parent, { recursive: true }));
  const [folder, bin] = [join(parent, 'app'), join(parent, 'bin')];
  for (const each of [folder, bin]) mkdirSync(each);
  symlinkSync(join(root, 'bin/fencepost.js'), join(bin, 'fencepost'));
  const filter = (path: string) => !/\/(bin|obj)$/.test(path);
  cpSync(join(root, 'clients/dotnet'), join(parent, 'clients/dotnet'), { recursive: true, filter });
  writeFileSync(
    join(folder, 'App.csproj'),
    `<Project Sdk="Microsoft.NET.Sdk"><PropertyGroup>
      <OutputType>Exe</OutputType><TargetFramework>net10.0</TargetFramework>
      <ImplicitUsings>enable</ImplicitUsings><Nullable>enable</Nullable>
    </PropertyGroup></Project>`,
  );
  const env = {
    CHECKOUT: parent,
    PATH: `${bin}:${process.env.PATH}`,
    // NuGet would reuse an earlier archive with the same version from the user's own cache.
    NUGET_PACKAGES: join(parent, 'cache'),
    MSBUILDDISABLENODEREUSE: '1',
    UseSharedCompilation: 'false',
  };
  return { folder, env, shell: (script: string) => run(['sh', '-ec', script], folder, env) };
}

/** Kills the first of three nodes with TLS, and writes the files that the guide's code reads. */
async function startCluster(folder: string, clusterEnabled: string) {
  const args = ['--cluster-enabled', clusterEnabled];
  const { group, files, withAddresses } = await startGuideCluster(args);
  await group.end(1, 'SIGKILL');
  await expect.poll(() => group.ask(2, 'DBSIZE')).toBe(0);
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
  return { group, nodes: withAddresses('10.0.0.1:7379,10.0.0.2:7379,10.0.0.3:7379') };
}
