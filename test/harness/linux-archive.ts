import { execFile, execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { fencepostVersion } from '../../src/telemetry/version.ts';
import { commandIn, repositoryFolder } from './product.ts';
import { findFailure } from './requirements.ts';

export const linuxFolder = `fencepost-${fencepostVersion}-linux-${process.arch}`;
export const linuxArchive = `${linuxFolder}.tar.gz`;

/** Runs `npm run package` on the existing build. */
export async function buildArchive(destination: string, node?: string): Promise<void> {
  using scratch = fs.mkdtempDisposableSync(join(tmpdir(), 'fencepost-node-'));
  const args = ['bin/tools/package.js', destination, '--node', node ?? copyNode(scratch.path)];
  await promisify(execFile)(process.execPath, args, { cwd: repositoryFolder() });
}

/** The Node.js that runs the tests may need libraries of its own. */
export function findOfficialNode(): string | undefined {
  const script = `import('./bin/tools/runtime.js')
    .then((it) => it.getRuntime(process.execPath))
    .catch(({ message }) => process.exit(message.includes('LICENSE') ? 0 : 1))`;
  return process.env.PATH?.split(delimiter)
    .map((folder) => join(folder, 'node'))
    .find((node) => findFailure([node, '-e', script], '', repositoryFolder()) === undefined);
}

/** Some installations omit the licence, so the copy has a stand-in. Returns `folder`. */
function copyNode(folder: string): string {
  const program = fs.realpathSync(findOfficialNode() ?? process.execPath);
  const header = 'include/node/node_version.h';
  fs.cpSync(program, join(folder, 'bin/node'));
  fs.cpSync(join(program, '../..', header), join(folder, header));
  fs.writeFileSync(join(folder, 'LICENSE'), 'Node.js has a licence, which this test lacks.\n');
  return folder;
}

/** Writes the real launcher, and links to a build and to this Node.js. Returns the launcher. */
export function writeLinkedProgram(folder: string, build = repositoryFolder()): string {
  for (const name of ['bin', 'runtime']) fs.mkdirSync(join(folder, name), { recursive: true });
  fs.symlinkSync(process.execPath, join(folder, 'runtime/node'));
  fs.symlinkSync(commandIn(build), join(folder, 'bin/fencepost.js'));
  fs.symlinkSync(join(repositoryFolder(), 'node_modules'), join(folder, 'node_modules'));
  fs.copyFileSync(join(repositoryFolder(), 'bin/tools/launcher.sh'), join(folder, 'bin/fencepost'));
  return join(folder, 'bin/fencepost');
}

/** Packs such a program, which is much faster than `buildArchive`. No two archives are equal. */
export function writeLinkedArchive(
  destination: string,
  { build, version = fencepostVersion }: { build: string; version?: string | undefined },
): void {
  const scratch = fs.mkdtempSync(join(tmpdir(), 'fencepost-linked-'));
  const folder = linuxFolder.replace(fencepostVersion, version);
  const cwd = join(scratch, folder);
  writeLinkedProgram(cwd, build);
  const script = `mkdir deploy; pwd > origin; sha256sum origin > SHA256SUMS
    echo ExecStart=/opt/fencepost/bin/fencepost serve --data /var/lib/fencepost \\
      > deploy/fencepost.service
    tar -czf "$0" -C .. ${folder}`;
  execFileSync('sh', ['-ec', script, join(destination, `${folder}.tar.gz`)], { cwd });
  fs.rmSync(scratch, { recursive: true });
}
