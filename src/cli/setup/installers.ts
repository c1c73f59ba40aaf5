import fs from 'node:fs';
import { isIPv6 } from 'node:net';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { fencepostVersion } from '../../telemetry/version.ts';
import { type Draft, refusal } from './draft.ts';
import { type Member, withPort } from './members.ts';
import { shellWord } from './settings.ts';
import { runTool } from './tool.ts';

/* The folders `node-1`, `node-2` and so on. They contain only copies, so each run replaces them. */

const packageFolder = fileURLToPath(new URL('../../..', import.meta.url));
const archive = `fencepost-${fencepostVersion}.tgz`;

interface Installation {
  readonly members: readonly Member[];
  readonly httpPort: number;
  /** The content of the files for /etc, by name. */
  readonly files: ReadonlyMap<string, Buffer>;
}

export function writeInstallers(draft: Draft, { members, httpPort, files }: Installation): void {
  for (const name of fs.readdirSync(draft.folder).filter((each) => /^node-\d+$/.test(each))) {
    if (draft.has(`${name}/node.env`)) draft.remove(name);
    else if (members.some((member) => folderOf(member) === name)) {
      throw refusal(`${name} exists, but isn't an installer's folder; move it aside`);
    }
  }
  draft.create(archive, () => packProgram(draft));
  const installer = readScript('install.sh');
  const httpOf = ({ host }: Member) => withPort(host, httpPort);
  for (const member of members) {
    const folder = folderOf(member);
    const others = members.filter((other) => other !== member).map(httpOf);
    const lines = [
      `id=${member.id}`,
      `address=${shellWord(member.host)}`,
      `http=${shellWord(httpOf(member))}`,
      `others=${shellWord(others.join(' '))}`,
      `files=${shellWord([...files.keys()].join(' '))}`,
    ];
    draft.write(`${folder}/node.env`, `${lines.join('\n')}\n`);
    for (const [name, content] of files) draft.write(`${folder}/${name}`, content);
    draft.write(`${folder}/fencepost.tgz`, draft.read(archive));
    // The installer comes last, so that an incomplete folder has none.
    draft.write(`${folder}/install.sh`, installer);
  }
}

export function readScript(name: string): Buffer {
  return fs.readFileSync(join(packageFolder, 'deploy', name));
}

export function installCommands(members: readonly Member[]): readonly string[] {
  return members.map((member) => {
    const { host } = member;
    const folder = folderOf(member);
    const home = shellWord(isIPv6(host) ? `[${host}]:` : `${host}:`);
    return `scp -rp ${folder} ${home} && ssh -t ${host} sudo sh ${folder}/install.sh`;
  });
}

export function folderOf({ id }: Member): string {
  return `node-${id}`;
}

/** The installed package contains all its dependencies, so this needs no network. */
function packProgram({ scratch }: Draft): Buffer {
  const flags = ['--offline', '--ignore-scripts', '--loglevel=error', '--pack-destination'];
  runTool('npm', ['pack', ...flags, scratch], packageFolder);
  return fs.readFileSync(join(scratch, archive));
}
