import { z } from 'zod';
import { decodeSavedText } from '../../base/saved-text.ts';
import { type Draft, refusal } from './draft.ts';
import { type Member, membersOf } from './members.ts';

/*
 * The versions of the folder that the cluster may still have. `cluster apply` replaces a user or a
 * member only if one of them explains it. Otherwise the folder may be the outdated side: suppose
 * that an operator has revoked a password with ACL SETUSER, or from another copy of the folder.
 */

const historyFile = 'history.json';

const schema = z.object({
  /** Each version is the lines of ACL LIST. */
  users: z.array(z.array(z.string())),
  peers: z.array(z.string()),
  /** The cluster has to accept the old password once more, in order to get the new one. */
  adminPasswords: z.array(z.string()),
  /** Once this is set, the installers keep even new machines from creating an empty cluster. */
  hasCluster: z.boolean().optional(),
});

export type History = Readonly<z.infer<typeof schema>>;

export function hasHistory(draft: Draft): boolean {
  return draft.has(historyFile);
}

export function readHistory(draft: Draft): History {
  if (!hasHistory(draft)) return { users: [], peers: [], adminPasswords: [] };
  try {
    return schema.parse(JSON.parse(decodeSavedText(draft.read(historyFile))));
  } catch {
    throw refusal(`${historyFile} is damaged or unreadable; put it back, or delete it`);
  }
}

export function addToHistory(draft: Draft, added: Partial<History>): void {
  const { users, peers, adminPasswords } = readHistory(draft);
  replaceInHistory(draft, {
    users: union(users, added.users),
    peers: union(peers, added.peers),
    adminPasswords: union(adminPasswords, added.adminPasswords),
  });
}

export function replaceInHistory(draft: Draft, replaced: Partial<History>): void {
  draft.write(historyFile, `${JSON.stringify({ ...readHistory(draft), ...replaced }, null, 2)}\n`);
}

/** Returns the nodes that earlier versions had, and that `members` has elsewhere or not at all. */
export function formerMembers({ peers }: History, members: readonly Member[]): readonly Member[] {
  const isCurrent = ({ id, peerAddress }: Member): boolean =>
    members.some((member) => member.id === id && member.peerAddress === peerAddress);
  return union(peers.flatMap(membersOf)).filter((member) => !isCurrent(member));
}

function union<Item>(items: readonly Item[], more: readonly Item[] = []): Item[] {
  return [...new Map([...items, ...more].map((item) => [JSON.stringify(item), item])).values()];
}
