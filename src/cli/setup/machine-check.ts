import { once } from 'node:events';
import fs from 'node:fs';
import { createServer } from 'node:net';
import { parseArgs } from 'node:util';

/*
 * The program with which `deploy/install.sh` checks that its folder fits the machine. It runs in
 * that folder as `check.mjs`, before Fencepost is installed, so it may import only from Node.js.
 */

const text = { type: 'string', default: '' } as const;
const flag = { type: 'boolean' } as const;
const { values: given, positionals: files } = parseArgs({
  allowPositionals: true,
  options: {
    etc: text,
    id: text,
    address: text,
    'new-program': text,
    bundled: flag,
    running: flag,
    'no-start': flag,
  },
});
const variablesFile = `${given.etc}/fencepost.env`;

const problem =
  findIgnoredOption() ?? (await findWrongAddress()) ?? findOtherNode() ?? findUnseenRevision();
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
function findUnseenRevision(): string | undefined {
  const [revision] = linesOf(installed('fencepost/.revision'));
  if (revision === undefined || linesOf(read('revisions')).includes(revision)) return undefined;
  const changed = files.filter((name) => read(name) !== installed(name));
  const isNewCluster = hasOtherSecret() && changed.includes('fencepost/node.key');
  if (isNewCluster && !given.running) return undefined;
  const changes = changed.flatMap((name) => [`replace ${name}`, ...changedSettings(name)]);
  if (given['new-program']) changes.push(`replace the program with its ${given['new-program']}`);
  if (changes.length === 0) return undefined;
  const difference = [
    "your folder hasn't seen what is installed here, so it may be an old copy. It would:",
    ...changes.map((change) => `  ${change}`),
  ].join('\n');
  if (linesOf(read('revisions')).includes('untracked') && !process.stdin.isTTY) {
    const advice = 'Continuing, because the folder had no file "revisions". Keep that file.';
    process.stderr.write(`node ${given.id}: warning: ${difference}\n${advice}\n`);
    return undefined;
  }
  return [
    difference,
    'This node is unchanged. Use the newest folder, or copy the changes that you want to keep into',
    `yours, run "echo ${revision} >> revisions" there, and repeat "fencepost cluster setup".`,
  ].join('\n');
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

/** Leaves out comments and control characters, and thereby also reads ASCII in UTF-16. */
function linesOf(content: string): readonly string[] {
  const lines = content.split(/[\r\n]/).map((line) => line.replace(/(?!\t)[\p{Cc}\ufffd]/gu, ''));
  return lines.map((line) => line.trim()).filter((line) => /^[^#]/.test(line));
}

function installed(name: string): string {
  return read(`${given.etc}/${name}`);
}

function read(path: string): string {
  return fs.existsSync(path) ? fs.readFileSync(path, 'utf8') : '';
}
