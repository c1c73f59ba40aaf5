import fs from 'node:fs';
import { isIPv6 } from 'node:net';
import { join } from 'node:path';
import { joinAddress } from '../../base/address.ts';
import { quoteForShell } from '../../base/shell-quoting.ts';
import { fencepostVersion } from '../../telemetry/version.ts';
import { nameInInstaller, packageFolder } from './archives.ts';
import { type Draft, refusal } from './draft.ts';
import { readHistory } from './history.ts';
import type { Member } from './members.ts';
import { addRevision } from './revisions.ts';

/* The folders `node-1`, `node-2` and so on. Each run replaces them, and continues their `seen`. */

interface Installation {
  readonly members: readonly Member[];
  readonly httpPort: number;
  readonly archives: readonly string[];
  /** The content of the files for /etc, by name. */
  readonly files: ReadonlyMap<string, Buffer>;
}

export function writeInstallers(draft: Draft, installation: Installation): void {
  const { members, httpPort, archives, files } = installation;
  const previous: string[] = [];
  for (const name of fs.readdirSync(draft.folder).filter((each) => /^node-\d+$/.test(each))) {
    if (draft.has(`${name}/node.env`)) previous.push(name);
    else if (members.some((member) => folderOf(member) === name)) {
      throw refusal(`${name} exists, but isn't an installer's folder; move it aside`);
    }
  }
  for (const name of previous) draft.remove(name);
  const installer = readScript('install.sh');
  const check = fs.readFileSync(join(packageFolder, 'dist/cli/setup/machine-check.js'));
  const programs = new Map(archives.map((name) => [name, draft.read(name)]));
  const { revisions, seen } = addRevision(draft, { files, archives: programs, previous });
  const httpOf = ({ host }: Member) => joinAddress(host, httpPort);
  for (const member of members) {
    const folder = folderOf(member);
    const others = members.filter((other) => other !== member).map(httpOf);
    const lines = [
      `id=${member.id}`,
      `address=${quoteForShell(member.host)}`,
      `http=${quoteForShell(httpOf(member))}`,
      `others=${quoteForShell(others.join(' '))}`,
      `has_cluster=${readHistory(draft).hasCluster === true}`,
      `version=${fencepostVersion}`,
      `archives=${quoteForShell(archives.map(nameInInstaller).join(' '))}`,
      `files=${quoteForShell([...files.keys()].join(' '))}`,
    ];
    draft.write(`${folder}/node.env`, `${lines.join('\n')}\n`);
    for (const [name, content] of files) draft.write(`${folder}/${name}`, content);
    for (const name of archives)
      draft.write(`${folder}/${nameInInstaller(name)}`, draft.read(name));
    draft.write(`${folder}/revisions`, revisions);
    draft.write(`${folder}/seen`, seen);
    draft.write(`${folder}/check.mjs`, check);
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
    const home = quoteForShell(isIPv6(host) ? `[${host}]:` : `${host}:`);
    return `scp -rp ${folder} ${home} && ssh -t ${host} sudo sh ${folder}/install.sh`;
  });
}

export function folderOf({ id }: Member): string {
  return `node-${id}`;
}
