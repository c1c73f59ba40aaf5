import { setTimeout as sleep } from 'node:timers/promises';
import { messageOf } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { exitCodes, lostMajorityAdvice, writeError } from '../exit-codes.ts';
import {
  type Change,
  extraSettings,
  findMissingNode,
  memberChanges,
  nodeDifferences,
  userChanges,
} from './differences.ts';
import { refusal, withDraft } from './draft.ts';
import { clientsLosingPassword } from './password-clients.ts';
import { recordProgress } from './progress.ts';
import type { ApplyFlags } from './setup-command.ts';
import { type NodeReport, type NodeView, survey, withNode } from './survey.ts';
import { readTarget, type Target } from './target.ts';

/*
 * `fencepost cluster apply` finishes what the installers can't do on one machine: the cluster
 * itself stores its users and members. Each round asks all nodes, and makes the changes that are
 * possible. The command only succeeds after a round that finds no difference.
 */

const waitMsDefault = 30_000;
const roundMs = 500;

interface Round {
  readonly differences: readonly string[];
  /** `stuck` if waiting can't remove the differences. */
  readonly progress: 'changed' | 'waiting' | 'stuck' | 'previewed';
}

/** @returns the exit code */
export async function applyFolder(folder: string, flags: ApplyFlags): Promise<number> {
  const { wait: waitMs = waitMsDefault } = flags;
  const application = new Application(
    folder,
    await withDraft(folder, (draft) => readTarget(draft, flags), flags),
    flags,
  );
  for (let endMs = performance.now() + waitMs; ; await sleep(roundMs)) {
    const { differences, progress } = await application.runRound();
    if (progress === 'previewed') {
      const lines = [...new Set(differences), ...application.warnings];
      process.stdout.write(`${lines.join('\n') || 'nothing would change'}\n`);
      return exitCodes.done;
    }
    if (progress === 'changed') endMs = performance.now() + waitMs;
    else if (differences.length === 0) break;
    else if (progress === 'stuck' || performance.now() >= endMs) {
      for (const line of new Set(differences)) writeError(line);
      writeError("the cluster doesn't match this folder");
      return exitCodes.failed;
    }
  }
  if (flags.addresses) return exitCodes.done;
  for (const warning of application.warnings) writeError(`warning: ${warning}`);
  process.stdout.write('the cluster is ok, and matches this folder\n');
  return exitCodes.done;
}

class Application {
  /** Those of the last round. */
  warnings: readonly string[] = [];
  readonly #folder: string;
  readonly #target: Target;
  readonly #flags: ApplyFlags;
  /** No change is made twice, because two folders could otherwise undo each other's forever. */
  readonly #made = new Set<string>();

  constructor(folder: string, target: Target, flags: ApplyFlags) {
    this.#folder = folder;
    this.#target = target;
    this.#flags = flags;
  }

  async runRound(): Promise<Round> {
    const target = this.#target;
    const { addresses, dryRun, overwrite } = this.#flags;
    const views = await survey(target);
    const reports = views.filter((view) => view.kind === 'report');
    refuseSeveralClusters(reports);
    const others = addresses ? [] : views.flatMap((view) => nodeDifferences(target, view));
    const node = reports.find(({ users }) => users !== undefined);
    if (node?.users === undefined) {
      return addresses ? withoutMove(target, views) : withoutLeader(views, others);
    }
    this.warnings = reports.flatMap((report) => extraSettings(target, report));
    const ofUsers = userChanges(target, node.users);
    const ofMembers = memberChanges(target, node.status);
    const changes = [...ofUsers, ...ofMembers].filter(({ kind }) => !addresses || kind === 'move');
    const isStuck = !overwrite && changes.some(({ isForeign }) => isForeign);
    if (dryRun) {
      const planned = changes.map(({ summary, isForeign }) =>
        isForeign && !overwrite ? `can't ${summary}: ${foreignAdvice}` : `would ${summary}`,
      );
      const clients = await clientsLosingPassword(target, changes);
      return {
        differences: [...planned, ...clients, ...others],
        progress: isStuck ? 'stuck' : 'previewed',
      };
    }
    await withDraft(this.#folder, (draft) => recordProgress(draft, target, node));
    const differences: string[] = [];
    const madeCount = this.#made.size;
    for (const change of changes) {
      const obstacle =
        this.#findObstacle(change, ofMembers, reports) ?? (await this.#make(change, node));
      if (obstacle !== undefined) differences.push(`can't ${change.summary}: ${obstacle}`);
    }
    if (this.#made.size > madeCount) return { differences, progress: 'changed' };
    return { differences: [...differences, ...others], progress: isStuck ? 'stuck' : 'waiting' };
  }

  #findObstacle(
    change: Change,
    ofMembers: readonly Change[],
    reports: readonly NodeReport[],
  ): string | undefined {
    if (change.isForeign && !this.#flags.overwrite) return foreignAdvice;
    if (this.#made.has(change.summary)) return 'the change has not lasted';
    const running = reports.map(({ status }) => status.node);
    return findMissingNode(change, { ofMembers, running, count: this.#target.members.length });
  }

  /** @returns the error, if the change fails */
  async #make(change: Change, { member }: NodeReport): Promise<string | undefined> {
    const { summary, command } = change;
    for (const line of await clientsLosingPassword(this.#target, [change])) {
      process.stdout.write(`${line}\n`);
    }
    try {
      const timeoutMs = 1.5 * limits.clusterChangeMs;
      await withNode(this.#target, { member, timeoutMs }, (connection) => connection.send(command));
    } catch (failure) {
      return messageOf(failure);
    }
    this.#made.add(summary);
    process.stdout.write(`${summary}: done\n`);
    return undefined;
  }
}

const foreignAdvice =
  "that would undo a change that didn't come from this folder. Make it in the folder too, " +
  'or discard it with "fencepost cluster apply --overwrite"';

function refuseSeveralClusters(reports: readonly NodeReport[]): void {
  if (new Set(reports.map(({ status }) => status.cluster)).size <= 1) return;
  const ids = reports.map(({ member, status }) => `${member.host} has ${status.cluster}`);
  throw refusal(`the nodes belong to different clusters: ${ids.join(', ')}`);
}

/**
 * Nodes that haven't created their cluster yet, or that move together, get their addresses from the
 * installers. A running node that stays behind needs a leader to learn of them.
 */
function withoutMove(target: Target, views: readonly NodeView[]): Round {
  const staying = views.filter((view) => {
    if (view.kind !== 'report') return view.kind === 'rejected';
    const moves = memberChanges(target, view.status).filter(({ kind }) => kind === 'move');
    return moves.length > 0 && moves.every(({ subject }) => subject !== view.status.node);
  });
  if (staying.length === 0 || target.settings.get('moved') === 'yes') {
    process.stdout.write('no cluster is working, so only the installers set the addresses\n');
    return { differences: [], progress: 'stuck' };
  }
  return withoutLeader(
    staying,
    staying.map(
      (view) =>
        `node ${view.member.id}: ${view.kind === 'report' ? view.status.state : view.reason}`,
    ),
  );
}

function withoutLeader(views: readonly NodeView[], differences: readonly string[]): Round {
  if (views.every(({ kind }) => kind === 'no-cluster')) return { differences, progress: 'stuck' };
  const advice = views.some(({ kind }) => kind === 'report') ? [lostMajorityAdvice] : [];
  return {
    differences: [...differences, "can't check or change the users and nodes", ...advice],
    progress: 'waiting',
  };
}
