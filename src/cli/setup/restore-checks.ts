import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import fs from 'node:fs';
import { Socket } from 'node:net';
import { join } from 'node:path';
import { z } from 'zod';
import { messageOf } from '../../base/errors.ts';
import { findStoredCluster, type StoredCluster } from '../../recovery/stopped-node.ts';
import { systemCode } from '../../store/platform.ts';
import { confirm } from '../confirm.ts';
import { writeError } from '../exit-codes.ts';
import { type Draft, refusal } from './draft.ts';
import { askWaivedMachines, refuseMember, warnOfDrill } from './restore-drill.ts';
import type { RestoreCheck } from './setup-command.ts';
import { survey, surveyMs, withNode } from './survey.ts';
import { readTarget } from './target.ts';

/* The decisions of `deploy/restore.sh`, which calls `cluster setup --restore-check`. */

export const jobFolder = 'restore-job';
export const planFile = `${jobFolder}/plan.json`;
/** The value for `fencepost restore --replaces`. */
export const replacesFile = `${jobFolder}/replaces`;
/** Contains `drill` or `replacement`. */
const kindFile = `${jobFolder}/kind`;

const planSchema = z.object({
  backup: z.object({ cluster: z.string(), description: z.string() }),
  /** The clusters that were working when the job was written. */
  working: z.array(z.string()),
  members: z.array(z.object({ id: z.number(), host: z.string() })),
  /** The client ports of the machines that the cluster no longer uses. */
  lost: z.array(z.object({ host: z.string(), port: z.number() })),
});

export type Plan = z.infer<typeof planSchema>;

/** @throws FencepostError if the restore must not continue */
export async function checkRestoreJob(draft: Draft, check: RestoreCheck): Promise<void> {
  let plan: Plan;
  try {
    plan = planSchema.parse(JSON.parse(String(draft.read(planFile))));
  } catch {
    throw refusal(`${planFile} is missing or damaged; repeat "fencepost cluster setup --restore"`);
  }
  if (check === 'lost') await Promise.all(plan.lost.map(checkLostMachine));
  else await checkData(draft, plan, check === 'data-with-yes');
}

interface Clusters {
  /** The number of keys in database 0, by the ID of each cluster that is working. */
  readonly working: ReadonlyMap<string, unknown>;
  readonly predecessors: readonly string[];
}

export async function askClusters(draft: Draft): Promise<Clusters> {
  const working = new Map<string, unknown>();
  const predecessors: string[] = [];
  try {
    const target = readTarget(draft, {});
    for (const view of await survey(target)) {
      if (view.kind !== 'report') continue;
      const { member, status, users } = view;
      predecessors.push(...(status.predecessors ?? []));
      if (users === undefined || working.has(status.cluster)) continue;
      // A node may still name a leader that it has just lost, but a read needs a majority.
      await withNode(target, { member, timeoutMs: surveyMs }, async (connection) =>
        working.set(status.cluster, await connection.send(['DBSIZE'])),
      ).catch(() => undefined);
    }
  } catch (failure) {
    // A restore itself needs no login.
    writeError(`warning: can't ask whether the cluster is working: ${messageOf(failure)}`);
  }
  return { working, predecessors };
}

export function addReplaced(draft: Draft, added: readonly string[]): void {
  const known = draft.has(replacesFile) ? String(draft.read(replacesFile)).split(',') : [];
  draft.write(replacesFile, [...new Set([...known, ...added])].filter(Boolean).join());
}

const probeMs = 3_000;
const isGone = /^(ABORT_ERR|ECONNREFUSED|EHOSTDOWN|E(HOST|NET)UNREACH|ENOTFOUND|ETIMEDOUT)$/;

/** Needs no reply, because a node that is frozen or rejects the login could still grant locks. */
async function checkLostMachine({ host, port }: Plan['lost'][number]): Promise<void> {
  const socket = new Socket();
  try {
    // Otherwise a name server that is down would look like a silent machine.
    await lookup(host);
    await once(socket.connect(port, host), 'connect', { signal: AbortSignal.timeout(probeMs) });
  } catch (failure) {
    if (isGone.test(systemCode(failure) ?? '')) return;
    const advice = `Fix that, or if the machine is off, remove it from "lost" in ${planFile}`;
    throw refusal(`can't look for an old node at ${host}: ${messageOf(failure)}. ${advice}.`);
  } finally {
    socket.destroy();
  }
  throw refusal(
    `an old node is still running at ${host}, on port ${port}. To replace its cluster, run "sudo ` +
      'systemctl disable --now fencepost" on that machine. If another program uses that port, ' +
      `remove the machine from "lost" in ${planFile} instead. For a drill, which needs spare ` +
      'machines, see docs/operate/backup.md#rehearse-a-restore.',
  );
}

async function checkData(draft: Draft, plan: Plan, yes: boolean): Promise<void> {
  const listedHosts = [...plan.members, ...plan.lost].map(({ host }) => host);
  const machines = plan.members.map((member) => ({
    ...member,
    ...findCluster(draft, member.id),
    isServing: /^ready$/m.test(stateOf(draft, member.id)),
  }));
  const [{ working }, productions] = await Promise.all([
    askClusters(draft),
    askWaivedMachines(draft, machines, listedHosts),
  ]);
  for (const production of productions) {
    for (const machine of machines) refuseMember(machine, production);
  }
  const [production] = productions;
  draft.write(kindFile, production === undefined ? 'replacement\n' : 'drill\n');
  if (production !== undefined) warnOfDrill(production);
  const recovered = [...working.keys()].find((cluster) => !plan.working.includes(cluster));
  if (recovered !== undefined) {
    throw refusal(
      `this restore is outdated: cluster ${recovered} is working, but wasn't when you ` +
        'ran setup. To replace its data anyway, repeat "fencepost cluster setup --restore".',
    );
  }
  const ready = machines.find(({ isServing }) => isServing);
  const unrelated = machines.flatMap(({ id, host, cluster, nodes = [] }) => {
    if (cluster === undefined) return [];
    addReplaced(draft, nodes);
    const keys = working.get(cluster);
    const state = keys === undefined ? '' : `, which is working. Keys in database 0: ${keys}`;
    return cluster === plan.backup.cluster
      ? []
      : `Node ${id} at ${host} has cluster ${cluster}${state}.`;
  });
  const isUnexpected = ready !== undefined && working.size === 0;
  if (isUnexpected) {
    const cause = "although this folder can't log in to a working cluster";
    writeError(`warning: node ${ready.id} is serving, ${cause}, so the outage may be over`);
  }
  if (unrelated.length > 0)
    writeError('warning: the backup is from another cluster, or from before an earlier restore');
  process.stderr.write(`${[plan.backup.description, ...unrelated].join('\n')}\n`);
  if (isUnexpected || unrelated.length > 0) await askToReplace(yes);
}

/** Standard error may be a pipe to `tee`, so only the input must be a terminal. */
async function askToReplace(yes: boolean): Promise<void> {
  const text = 'Type "replace" to replace the nodes\' data, or anything else to cancel: ';
  const answer = await confirm({ text, agreement: /^replace$/, yes });
  if (answer === 'declined') throw refusal('the restore is cancelled');
  if (answer === 'unasked')
    throw refusal('there is no terminal to ask. To restore anyway, run restore.sh with --yes.');
}

/** The script has fetched each machine's identity file, so a stopped node counts too. */
function findCluster(draft: Draft, id: number): StoredCluster | undefined {
  const [, encoded] = /^identity (\S+)/m.exec(stateOf(draft, id)) ?? [];
  if (encoded === undefined) return undefined;
  fs.writeFileSync(join(draft.scratch, 'identity'), encoded, 'base64');
  try {
    return findStoredCluster(draft.scratch);
  } catch {
    writeError(`warning: the data of node ${id} is unreadable, so it may be another cluster's`);
    return undefined;
  }
}

function stateOf(draft: Draft, id: number): string {
  return String(draft.read(`${jobFolder}/${id}.state`));
}
