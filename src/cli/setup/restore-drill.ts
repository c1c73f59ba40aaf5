import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { messageOf } from '../../base/errors.ts';
import { type ClusterStatus, clusterStatusOf } from '../../client/cluster-status.ts';
import { type Draft, refusal } from './draft.ts';
import { readHistory } from './history.ts';
import { type Member, membersOf, withPort } from './members.ts';
import { readNodeSettings } from './settings.ts';
import { surveyMs, withNode } from './survey.ts';
import { readTarget } from './target.ts';

/*
 * Operators remove a machine from `lost` in the plan both for a drill and because it is off, so
 * only the machine can tell the two apart. If it still serves with a majority, the restore is a
 * drill, and must leave that cluster running.
 */

/** A cluster that works on a machine which the restore leaves out. */
export interface Production {
  readonly host: string;
  readonly status: ClusterStatus;
}

/** A machine whose data the restore replaces. */
export interface Machine {
  readonly id: number;
  readonly host: string;
  /** The cluster to which its data belongs. */
  readonly cluster?: string;
  /** See `StoredCluster`. */
  readonly nodes?: readonly string[];
}

/**
 * Asks the former machines of the folder and the peers of the machines to restore, except the hosts
 * that the plan still lists. After a drill, its folder no longer knows the machines of production.
 *
 * @returns nothing unless the restore is a drill
 * @throws FencepostError if a node is serving, but doesn't name its cluster
 */
export async function askWaivedMachines(
  draft: Draft,
  machines: readonly Machine[],
  listedHosts: readonly string[],
): Promise<readonly Production[]> {
  const stored = machines.flatMap(({ nodes = [] }) => nodes.map((it) => it.replace(/.*@/, '1=')));
  const known = [...stored, ...readHistory(draft).peers].flatMap(membersOf);
  const waived = new Map(known.map((member) => [member.host, member]));
  for (const host of listedHosts) waived.delete(host);
  const answers = await Promise.all([...waived.values()].map((each) => ask(draft, each)));
  const working = answers.filter((answer) => answer.kind === 'working');
  const unknown = answers.find((answer) => answer.kind === 'unknown');
  if (working.length > 0 || unknown === undefined) return working;
  throw refusal(
    `the node at ${unknown.host} is serving, and this restore could stop its cluster. To replace ` +
      'that cluster, run "sudo systemctl disable --now fencepost" on that machine. For a drill, ' +
      `this folder must be able to read from the node: ${unknown.reason}`,
  );
}

/** @throws FencepostError if the machine is a member, even a stopped or empty one */
export function refuseMember({ id, host, cluster }: Machine, production: Production): void {
  const { nodes, cluster: working } = production.status;
  const members = membersOf(nodes.map((node) => `${node.id}=${node.peer}`).join());
  // The cluster may know the machine by another name.
  const hasMembersData = cluster === working && members.some((member) => member.id === id);
  if (!hasMembersData && !members.some((member) => member.host === host)) return;
  throw refusal(
    `${host} is a member of cluster ${working}, which is still working at ${production.host}. ` +
      'For a drill, use other machines; see docs/operate/backup.md#rehearse-a-restore. To ' +
      'replace that cluster, run "sudo systemctl disable --now fencepost" on its other machines.',
  );
}

type Answer =
  | ({ readonly kind: 'working' } & Production)
  | { readonly kind: 'unknown'; readonly host: string; readonly reason: string }
  | { readonly kind: 'down' };

async function ask(draft: Draft, member: Member): Promise<Answer> {
  const { host } = member;
  try {
    const node = { member, timeoutMs: surveyMs };
    return await withNode(readTarget(draft, {}), node, async (connection) => {
      // A read needs a majority, and waits for an election that is in progress.
      await connection.send(['DBSIZE']);
      const status = clusterStatusOf(await connection.send(['FENCEPOST', 'STATUS']));
      return { kind: 'working', host, status };
    });
  } catch (failure) {
    const isServing = await isReady(draft, host).catch(() => false);
    return isServing ? { kind: 'unknown', host, reason: messageOf(failure) } : { kind: 'down' };
  }
}

const readyMs = 3_000;

/** Needs no login. The certificate shows that the address hasn't passed to another program. */
async function isReady(draft: Draft, host: string): Promise<boolean> {
  const { config } = readNodeSettings(draft);
  const place = `${withPort(host, config.number('http-port'))}/readyz`;
  const options = { agent: false, signal: AbortSignal.timeout(readyMs) };
  const request = config.number('tls-port')
    ? https.get(`https://${place}`, { ...options, ca: draft.read('ca.crt') })
    : http.get(`http://${place}`, options);
  try {
    const [response]: http.IncomingMessage[] = await once(request, 'response');
    return response?.statusCode === 200;
  } finally {
    request.on('error', () => undefined).destroy();
  }
}
