import { FencepostError, messageOf } from '../../base/errors.ts';
import { systemCode } from '../../store/platform.ts';
import { writeError } from '../exit-codes.ts';
import { createAuthority, updateCertificate } from './certificates.ts';
import { Draft, refusal } from './draft.ts';
import { installCommands, writeInstallers } from './installers.ts';
import { chooseMembers, type Member, membersOf, parseHost, peersOf } from './members.ts';
import { configFile, readNodeSettings, writeClientSettings, writePeers } from './settings.ts';
import type { SetupFlags } from './setup-command.ts';
import {
  byHandAdvice,
  checkPrefix,
  createSecret,
  createUsersFile,
  hashedFileOf,
  readUsers,
  usersFile,
} from './users.ts';

/**
 * `fencepost cluster setup`: writes or updates the files of a cluster, and contacts no machine. The
 * files are its only state. They have the names that the guide of 0.5.0 gave them.
 *
 * @returns the text to print
 * @throws FencepostError if an argument or a file is invalid. Nothing has changed then
 */
export async function setUp(
  folder: string,
  addresses: readonly string[],
  flags: SetupFlags,
): Promise<string> {
  let draft: Draft | undefined;
  try {
    draft = new Draft(folder);
    const report = await update(draft, addresses, flags);
    draft.save();
    return report;
  } catch (failure) {
    if (failure instanceof FencepostError || systemCode(failure) === undefined) throw failure;
    throw refusal(`can't update ${folder}: ${messageOf(failure)}`);
  } finally {
    draft?.close();
  }
}

async function update(
  draft: Draft,
  addresses: readonly string[],
  flags: SetupFlags,
): Promise<string> {
  // A file that an existing cluster has lost must not silently get new secrets or default settings.
  const isNew = !draft.has(configFile) && !draft.has('cluster.env');
  const known = isNew ? [] : membersOf(readNodeSettings(draft).config.text('peers'));
  const members = chooseMembers(known, addresses);
  const hosts = [...members.map(({ host }) => host), ...(flags.name ?? []).map(parseHost)];
  if (flags.prefix !== undefined) checkPrefix(draft, flags.prefix);
  if (isNew) {
    createAuthority(draft);
    createUsersFile(draft, flags.prefix);
    draft.create('fencepost/cluster-secret', createSecret);
  }
  const formerHosts = known.map(({ host }) => host);
  const expiry = updateCertificate(draft, { hosts, formerHosts, renews: flags.renew === true });
  if (peersOf(members) !== peersOf(known)) writePeers(draft, members);

  const { config, files: names } = readNodeSettings(draft);
  const files = new Map([...names].map((name) => [name, draft.read(name)]));
  if (files.has(usersFile)) files.set(usersFile, hashedFileOf(readUsers(draft, config)));
  if (!isNew && !draft.has('prometheus-job.yml')) {
    writeError(`warning: ${usersFile} may be older than the cluster's users; ${byHandAdvice}`);
  }
  writeClientSettings(draft, members, config);
  writeInstallers(draft, { members, files, httpPort: config.number('http-port') });
  return [
    ...describeMembers(known, members),
    `The certificate is valid until ${expiry.toISOString().slice(0, 10)}.`,
    nextSteps(known, members),
  ].join('\n');
}

function describeMembers(known: readonly Member[], members: readonly Member[]): readonly string[] {
  const lines = members.map(({ id, host }) => {
    const before = known.find((each) => each.id === id)?.host;
    const change = before === undefined ? ' (new)' : ` (was ${before})`;
    return `node ${id}: ${host}${before === host ? '' : change}`;
  });
  const removed = known.filter(({ id }) => !members.some((each) => each.id === id));
  return [...lines, ...removed.map(({ id, host }) => `node ${id}: removed (was ${host})`)];
}

function nextSteps(known: readonly Member[], members: readonly Member[]): string {
  // The other nodes can't restart until a replacement is running.
  const changed = members.filter((member) => !known.includes(member));
  const commands = installCommands([...new Set([...changed, ...members])]);
  const install = `\nInstall the files, one node after another:\n\n${commands}\n`;
  const init = '  . ./cluster.env\n  fencepost cluster init\n';
  if (known.length === 0) return `${install}\nThen create the cluster:\n\n${init}`;
  if (peersOf(members) === peersOf(known)) return install;
  const advice = 'change its members too, in the order that docs/operate/cluster.md gives';
  const create = `If the cluster doesn't exist yet, create it:\n\n${init}`;
  return `\nIf the cluster exists, ${advice}.\n${install}\n${create}`;
}
