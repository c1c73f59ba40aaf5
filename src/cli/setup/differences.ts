import { decodeText } from '../../base/lossless-text.ts';
import { quoted } from '../../client/errors.ts';
import { chosenSettings } from '../../config/config-table.ts';
import type { ClusterStatus } from '../../inspection/cluster-status.ts';
import { fencepostVersion } from '../../telemetry/version.ts';
import type { History } from './history.ts';
import { membersOf } from './members.ts';
import type { NodeReport, NodeView } from './survey.ts';
import type { Target } from './target.ts';

/* Compares a cluster with its folder. */

/** A difference that one command removes. */
export interface Change {
  readonly kind: 'user' | 'move' | 'add' | 'promote' | 'remove';
  /** Such as `add user 'app'`. It contains no password. */
  readonly summary: string;
  /** The user's name, or the node's ID. */
  readonly subject: string;
  readonly command: readonly string[];
  /** Whether no version of the folder explains the cluster's state; see `history.ts`. */
  readonly isForeign: boolean;
  /** The hashes of the passwords that the user loses. */
  readonly removedHashes?: readonly string[];
}

/** @param listed the lines of ACL LIST */
export function userChanges(
  { current, history, userRules }: Pick<Target, 'current' | 'history' | 'userRules'>,
  listed: readonly string[],
): readonly Change[] {
  if (current.users[0] === undefined) return [];
  const wanted = rulesByName(current.users[0]);
  const actual = rulesByName(listed);
  const versions = history.users.map(rulesByName);
  const rules = rulesByName(userRules);
  const names = [...new Set([...wanted.keys(), ...actual.keys()])];
  // A change of the logged-in user may take away the right to make further ones.
  const order = (name: string): number => ['admin', 'default'].indexOf(name);
  return names
    .filter((name) => wanted.get(name) !== actual.get(name))
    .sort((one, other) => order(one) - order(other))
    .map((name) => {
      const words = rules.get(name)?.split(' ');
      const kept = hashesIn(wanted.get(name));
      const verb = actual.has(name) ? 'change' : 'add';
      return {
        kind: 'user',
        subject: name,
        summary: `${words ? verb : 'delete'} user ${quoted(name)}`,
        command: words ? ['ACL', 'SETUSER', name, 'reset', ...words] : ['ACL', 'DELUSER', name],
        isForeign: versions.every((version) => version.get(name) !== actual.get(name)),
        removedHashes: hashesIn(actual.get(name)).filter((each) => !kept.includes(each)),
      };
    });
}

/** Returns the history without the versions of the users that the cluster has left behind. */
export function remainingUsers(
  { current, history }: Target,
  changes: readonly Change[],
): Partial<History> {
  const names = new Set(changes.map(({ subject }) => subject));
  const differs = (line: string): boolean => names.has(decodeText(line).split(' ')[1] ?? '');
  const settled = current.users.flat().filter((line) => !differs(line));
  return {
    users: history.users.map((version) => [...settled, ...version.filter(differs)].sort()),
    adminPasswords: (names.has('admin') ? history : current).adminPasswords,
  };
}

function hashesIn(rules = ''): readonly string[] {
  return rules.split(' ').flatMap((word) => (word.startsWith('#') ? word.slice(1) : []));
}

/** Sorts the passwords, whose order has no meaning. */
function rulesByName(lines: readonly string[]): ReadonlyMap<string, string> {
  const isHash = (word: string): boolean => word.startsWith('#');
  return new Map(
    lines.map((line) => {
      const [, name = '', ...words] = decodeText(line).split(' ');
      return [
        name,
        [...words.filter(isHash).sort(), ...words.filter((word) => !isHash(word))].join(' '),
      ];
    }),
  );
}

/** Returns the changes in a safe order: a node leaves only after the new ones vote. */
export function memberChanges(
  { members, history }: Target,
  { nodes }: ClusterStatus,
): readonly Change[] {
  const versions = history.peers.map(membersOf);
  const hasHad = (id: number, address: string | undefined): boolean =>
    versions.some((version) => version.find((each) => each.id === id)?.peerAddress === address);
  const changes: Change[] = [];
  const add = (
    kind: Change['kind'],
    summary: string,
    isForeign: boolean,
    ...words: string[]
  ): void => {
    changes.push({
      kind,
      summary,
      subject: words[1] ?? '',
      isForeign,
      command: ['FENCEPOST', ...words],
    });
  };
  for (const { id, peerAddress } of members) {
    const node = nodes.find((each) => Number(each.id) === id && each.wanted !== 'removed');
    const isForeign = !hasHad(id, node?.peer);
    if (node === undefined) {
      add('add', `add node ${id} at ${peerAddress}`, isForeign, 'ADD', `${id}`, peerAddress);
    } else if (node.peer !== peerAddress) {
      add(
        'move',
        `move node ${id} from ${node.peer} to ${peerAddress}`,
        isForeign,
        'ADD',
        `${id}`,
        peerAddress,
      );
    } else if ((node.wanted ?? node.role) === 'learner') {
      add('promote', `make node ${id} a voter`, !hasHad(id, undefined), 'PROMOTE', `${id}`);
    }
  }
  for (const { id = '', peer } of nodes) {
    if (members.some((member) => member.id === Number(id))) continue;
    add('remove', `remove node ${id} at ${peer}`, !hasHad(Number(id), peer), 'REMOVE', id);
  }
  return changes;
}

interface Membership {
  readonly ofMembers: readonly Change[];
  /** The IDs of the folder's nodes that have replied, out of `count`. */
  readonly running: readonly string[];
  readonly count: number;
}

/** Returns the reason why a change has to wait for a node. */
export function findMissingNode(
  { kind, subject }: Change,
  { ofMembers, running, count }: Membership,
): string | undefined {
  if ((kind === 'add' || kind === 'promote') && !running.includes(subject))
    return "that node isn't ready to join";
  const isComplete = running.length === count && ofMembers.every((each) => each.kind === 'remove');
  if (kind === 'remove' && !isComplete) return 'all remaining nodes must be running voters first';
  return undefined;
}

/** Names the values that may come from CONFIG SET, but also from a node's own variables. */
export function extraSettings(target: Target, { member, settings }: NodeReport): readonly string[] {
  return chosenSettings
    .filter(({ name, changes }) => changes === 'live' && !target.settings.has(name))
    .filter(({ name }) => name !== 'maxmemory' && name !== 'requirepass')
    .map(({ name, initial }) => ({ name, initial, actual: String(settings.get(name)) }))
    .filter(({ initial, actual }) => actual !== initial)
    .map(
      ({ name, actual }) =>
        `node ${member.id} has ${name} ${quoted(actual)}, which the folder doesn't set`,
    );
}

const installAdvice = 'run "fencepost cluster setup" and the commands that it prints';

/** Returns the differences that only an installer, the operator or time can remove. */
export function nodeDifferences(target: Target, view: NodeView): readonly string[] {
  const { id, host } = view.member;
  if (view.kind !== 'report') return [`node ${id} at ${host}: ${view.reason}`];
  const { status, settings, fingerprint, checksum } = view;
  const differences = status.usersWarning ? [`${status.usersWarning}, or ${installAdvice}`] : [];
  if (status.state !== 'ok') differences.push(`the cluster's state is: ${status.state}`);
  const { version = fencepostVersion } = status.nodes.find((node) => node.id === status.node) ?? {};
  if (version !== fencepostVersion) {
    differences.push(`node ${id} runs ${version}, not ${fencepostVersion}; ${installAdvice}`);
  } else if (checksum && target.checksums.length > 0 && !target.checksums.includes(checksum)) {
    differences.push(`node ${id} runs another archive than the folder's; ${installAdvice}`);
  } else if (target.fingerprint !== undefined && fingerprint !== target.fingerprint) {
    differences.push(`node ${id} doesn't report the folder's certificates; ${installAdvice}`);
  }
  for (const [name, wanted] of target.settings) {
    const actual = String(settings.get(name));
    if (actual === wanted) continue;
    const values =
      name === 'requirepass'
        ? 'another requirepass'
        : `${name} ${quoted(actual)}, not ${quoted(wanted)}`;
    const causes =
      'if its installer has run, undo the CONFIG SET, or check its /etc/fencepost.env and its log';
    differences.push(`node ${id} has ${values}; ${causes}`);
  }
  return differences;
}
