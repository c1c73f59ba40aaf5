import { createHash } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import { createServer } from 'node:net';
import { parseArgs } from 'node:util';
import { confirm } from '../confirm.ts';

/*
 * The program with which `deploy/install.sh` checks that its folder fits the machine. It runs in
 * that folder as `check.mjs`, before Fencepost is installed, so the build joins it into one file.
 */

const text = { type: 'string', default: '' } as const;
const flag = { type: 'boolean' } as const;
const { values: given, positionals: files } = parseArgs({
  allowPositionals: true,
  options: {
    etc: text,
    program: text,
    id: text,
    address: text,
    'new-program': text,
    bundled: flag,
    running: flag,
    'no-start': flag,
    yes: flag,
  },
});
const variablesFile = `${given.etc}/fencepost.env`;

const problem =
  findIgnoredOption() ??
  (await findWrongAddress()) ??
  findOtherNode() ??
  (await findUnseenRevision()) ??
  (await findDowngrade());
if (problem !== undefined) {
  process.stderr.write(`node ${given.id}: ${problem}\n`);
  process.exitCode = 1;
}

function findIgnoredOption(): string | undefined {
  const isKept = /^(--max.(old.space.size=[1-9]\d{2,6}|semi.space.size=16))?$/;
  const options = variable('NODE_OPTIONS').split(/\s+/);
  const ignored = options.find((option) => !isKept.test(option));
  if (!given.bundled || ignored === undefined) return undefined;
  return (
    `the Linux archive would ignore ${ignored} in ${variablesFile}. Remove it from NODE_OPTIONS, ` +
    "or leave only the npm archive in the workstation's folder."
  );
}

async function findWrongAddress(): Promise<string | undefined> {
  const server = createServer().listen(0, given.address).unref();
  const bound = await once(server, 'listening').then(
    () => server.address(),
    () => null,
  );
  if (bound === null || typeof bound === 'string') {
    const advice =
      'Use the right machine, or run "fencepost cluster setup" with the right addresses';
    return `this machine doesn't have the address ${given.address}. ${advice}.`;
  }
  // Debian gives a machine's own name this address, which other machines can't reach.
  if (bound.address !== '127.0.1.1') return undefined;
  return `${given.address} resolves to ${bound.address} here; correct /etc/hosts`;
}

function findOtherNode(): string | undefined {
  const [id, host] = [variable('FENCEPOST_NODE_ID'), variable('FENCEPOST_HOST')];
  if (id !== '' && id !== given.id)
    return `this machine is node ${id}; to reuse it, see docs/operate/cluster.md#remove-a-node`;
  if (!given.running || given['no-start']) return undefined;
  if (id === '') return 'a single server is running here; see docs/operate/grow.md';
  if (host !== given.address)
    return `the node is running at ${host}; see docs/operate/cluster.md#move-a-node`;
  if (!hasOtherSecret()) return undefined;
  return (
    "the running node has another cluster secret. Use its cluster's newest folder, or see " +
    'docs/operate/tls.md#replace-the-cluster-secret. To install anyway, which can stop all ' +
    'locking, first run "sudo systemctl stop fencepost".'
  );
}

/** See `revisions.ts`. The installers of 0.7.0 and earlier have recorded no revision. */
async function findUnseenRevision(): Promise<string | undefined> {
  const [revision] = linesOf(installed('fencepost/.revision'));
  if (revision === undefined) return undefined;
  const listed = linesOf(read('revisions'));
  const isListed = listed.includes(revision);
  const missing = isListed ? findMissingParts(revision, listed) : [];
  if (isListed && missing.length === 0) return undefined;
  const changed = files.filter((name) => read(name) !== installed(name));
  const isNewCluster = hasOtherSecret() && changed.includes('fencepost/node.key');
  if (isNewCluster && !given.running) return undefined;
  const changes = changed.flatMap((name) => [`replace ${name}`, ...changedSettings(name)]);
  if (given['new-program']) changes.push(`replace the program with its ${given['new-program']}`);
  if (changes.length === 0) return undefined;
  const reason = isListed
    ? `your folder hasn't had this node's ${missing.join(', ')}, which git leaves out. It would:`
    : "your folder hasn't seen what is installed here, so it may be an old copy. It would:";
  const difference = [reason, ...changes.map((change) => `  ${change}`)].join('\n');
  // A script may have listed the revision on purpose, which looks the same as an incomplete pull.
  if (isListed) {
    const advice = 'Unless you intend that, get the newest files, and repeat';
    return await ask(`${difference}\n${advice} "fencepost cluster setup".`);
  }
  return [
    difference,
    'This node is unchanged. Use the newest folder, or copy the changes that you want to keep into',
    `yours, run "echo ${revision} >> revisions" there, and repeat "fencepost cluster setup".`,
  ].join('\n');
}

/** Returns the names of the installed parts that the folder hasn't had. */
function findMissingParts(revision: string, listed: readonly string[]): readonly string[] {
  const seen = linesOf(read('seen')).map((line) => line.split(' '));
  if (seen.some(([name]) => name === revision)) return [];
  // Only the last version before the machine's revision counts, and the later ones. Suppose that a
  // colleague has deleted a user: the folder also lacked that user once, but it has it now.
  const isEarlier = ([name = '']: readonly string[]): boolean =>
    listed.slice(0, listed.indexOf(revision)).includes(name);
  const start = seen.findLastIndex(isEarlier);
  const had = seen.slice(Math.max(start, 0)).map((words) => words.slice(1));
  const parts = installedParts();
  const nameOf = (part: string): string => part.replace(/=\w+$/, '');
  const unknown = parts.filter((part) => !had.some((version) => version.includes(part)));
  const usersOf = (some: readonly string[]): readonly string[] =>
    some.filter((part) => part.startsWith('user:')).map(nameOf);
  const present = usersOf(parts);
  const deleted = usersOf(had.at(-1) ?? [])
    .filter((name) => present.length > 0 && !present.includes(name))
    .filter((name) => had.every((version) => usersOf(version).includes(name)));
  return [...unknown.map(nameOf), ...deleted.map((name) => `deletion of ${name}`)];
}

/** Returns the same words as `partsOf` in `revisions.ts`. */
function installedParts(): readonly string[] {
  const hashOf = (content: string | Buffer): string =>
    createHash('sha256').update(content).digest('hex').slice(0, 12);
  const archive = read(`${given.program}/archive.sha256`).slice(0, 12);
  const parts = archive === '' ? [] : [`archive=${archive}`];
  for (const name of files.filter((each) => !/\.(conf|crt)$/.test(each) && installed(each))) {
    const bytes = fs.readFileSync(`${given.etc}/${name}`);
    if (name === 'fencepost/users.acl') {
      for (const [line, user] of String(bytes).matchAll(/^user (\S+).*/gm))
        parts.push(`user:${user}=${hashOf(line)}`);
    } else parts.push(`${name}=${hashOf(bytes)}`);
  }
  return parts;
}

async function findDowngrade(): Promise<string | undefined> {
  const wanted = given['new-program'];
  const [, present] = /"version": *"([\d.]+)/.exec(read(`${given.program}/package.json`)) ?? [];
  if (wanted === '' || present === undefined) return undefined;
  if (wanted.localeCompare(present, 'en', { numeric: true }) >= 0) return undefined;
  return await ask(`this is a downgrade from ${present} to ${wanted}.`);
}

/** Returns the refusal, unless the operator agrees. */
async function ask(warning: string): Promise<string | undefined> {
  process.stderr.write(`node ${given.id}: warning: ${warning}\n`);
  const answer = await confirm({
    text: 'Type "yes" to install anyway: ',
    agreement: /^yes$/,
    yes: given.yes,
    // Ansible provides a terminal for the input, but captures the output.
    canAsk: process.stderr.isTTY === true,
  });
  if (answer === 'agreed') return undefined;
  if (answer === 'declined') return 'cancelled, so this node is unchanged';
  return 'there is no terminal to ask, so this node is unchanged. To install anyway, add --yes.';
}

function changedSettings(name: string): readonly string[] {
  if (name !== 'fencepost/fencepost.conf') return [];
  const [before, after] = [linesOf(installed(name)), linesOf(read(name))];
  const shown = (line: string): string =>
    /pass|auth|user|secret/i.test(line) ? line.replace(/\s.*/s, ' (hidden)') : line;
  return [
    ...before.filter((line) => !after.includes(line)).map((line) => `  - ${shown(line)}`),
    ...after.filter((line) => !before.includes(line)).map((line) => `  + ${shown(line)}`),
  ];
}

function hasOtherSecret(): boolean {
  const name = 'fencepost/cluster-secret';
  const secrets = linesOf(installed(name));
  return secrets.length > 0 && !linesOf(read(name)).some((each) => secrets.includes(each));
}

/** A value can continue on further lines, up to the next variable. */
function variable(name: string): string {
  const bare = read(variablesFile).replace(/^\s*[#;].*|["'\\]/gm, '');
  const parts = bare.split(/^[ \t]*([a-z_][\w \t]*)=/im).map((part) => part.trim());
  return parts.findLast((_, at) => at % 2 === 0 && parts[at - 1] === name) ?? '';
}

/** Leaves out comments and empty lines. */
function linesOf(content: string): readonly string[] {
  const lines = content.split(/[\r\n]/);
  return lines.map((line) => line.trim()).filter((line) => /^[^#]/.test(line));
}

function installed(name: string): string {
  return read(`${given.etc}/${name}`);
}

function read(path: string): string {
  return fs.existsSync(path) ? fs.readFileSync(path, 'utf8') : '';
}
