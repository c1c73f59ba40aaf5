import { setTimeout as sleep } from 'node:timers/promises';
import { memberChanges, remainingUsers, userChanges } from './differences.ts';
import { type Draft, withDraft } from './draft.ts';
import { hasHistory, replaceInHistory } from './history.ts';
import { folderOf } from './installers.ts';
import type { Member } from './members.ts';
import { type NodeReport, survey } from './survey.ts';
import { readTarget, type Target } from './target.ts';

/* Records in the folder that its cluster exists, and which versions that has left behind. */

export function recordProgress(draft: Draft, target: Target, { status, users }: NodeReport): void {
  recordCluster(draft, target.members);
  if (users === undefined) return;
  const { peers } = memberChanges(target, status).length === 0 ? target.current : target.history;
  replaceInHistory(draft, { ...remainingUsers(target, userChanges(target, users)), peers });
}

/** Also updates the installers, which an operator may run on new machines without another setup. */
export function recordCluster(draft: Draft, members: readonly Member[]): void {
  replaceInHistory(draft, { hasCluster: true });
  for (const name of members.map((member) => `${folderOf(member)}/node.env`)) {
    if (draft.has(name))
      draft.edit(name, (text) => text.replace(/^(has_cluster=)false/m, '$1true'));
  }
}

/** A new cluster needs a moment to elect its leaders. */
const electionMs = 5_000;
const retryMs = 200;

/** @param hosts the nodes of a successful `cluster init`, which may not be the folder's */
export async function recordCreation(folder: string, hosts: readonly string[]): Promise<void> {
  const target = await withDraft(folder, (draft) =>
    hasHistory(draft) ? readTarget(draft, {}) : undefined,
  );
  if (target === undefined || target.history.hasCluster) return;
  if (!target.members.some(({ host }) => hosts.includes(host))) return;
  await withDraft(folder, (draft) => recordCluster(draft, target.members));
  for (
    const endMs = performance.now() + electionMs;
    performance.now() < endMs;
    await sleep(retryMs)
  ) {
    const reports = (await survey(target)).filter((view) => view.kind === 'report');
    const node = reports.find(({ users }) => users !== undefined);
    if (node) return await withDraft(folder, (draft) => recordProgress(draft, target, node));
  }
}
