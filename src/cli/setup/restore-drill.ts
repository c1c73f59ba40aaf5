import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { joinAddress } from '../../base/address.ts';
import { messageOf } from '../../base/errors.ts';
import { type ClusterStatus, clusterStatusOf } from '../../inspection/cluster-status.ts';
import { writeError } from '../exit-codes.ts';
import { readPem } from './certificates.ts';
import { type Draft, refusal } from './draft.ts';
import { readHistory } from './history.ts';
import { type Member, membersOf } from './members.ts';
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
  /** Undefined if the folder can't log in. */
  readonly status: ClusterStatus | undefined;
  /** Why it can't. */
  readonly failure?: string;
}

/** A machine whose data the restore replaces. */
export interface Machine {
  readonly id: number;
  readonly host: string;
  /** The machine's own answer, which needs no login, certificate or open port. */
  readonly isServing: boolean;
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
 */
export async function askWaivedMachines(
  draft: Draft,
  machines: readonly Machine[],
  listedHosts: readonly string[],
): Promise<readonly Production[]> {
  const known = [
    ...machines.flatMap(storedPeersOf),
    ...readHistory(draft).peers.flatMap(membersOf),
  ];
  const waived = new Map(known.map((member) => [member.host, member]));
  for (const host of listedHosts) waived.delete(host);
  const answers = await Promise.all([...waived.values()].map((each) => ask(draft, each)));
  const serving = answers.filter((answer) => answer !== undefined);
  const named = serving.filter(({ status }) => status !== undefined);
  return named.length > 0 ? named : serving;
}

/** @throws FencepostError if the machine is a member, even a stopped or empty one */
export function refuseMember(machine: Machine, production: Production): void {
  if (!isMember(machine, production)) return;
  const isGuess = production.status === undefined && machine.cluster === undefined;
  throw refusal(
    `${machine.host} ${isGuess ? 'is serving, and may be' : 'is'} a member of ` +
      `${nameOf(production)}, which is still working at ${placeOf(production)}. For a drill, use ` +
      'other machines; see docs/operate/backup.md#rehearse-a-restore. To replace that cluster, ' +
      'run "sudo systemctl disable --now fencepost" on its other machines.',
  );
}

export function warnOfDrill(production: Production): void {
  const cause = `${nameOf(production)} is still working at ${placeOf(production)}`;
  writeError(`warning: ${cause}, so this restore is a drill. Keep your applications off it`);
}

function nameOf({ status }: Production): string {
  return status === undefined ? 'a cluster' : `cluster ${status.cluster}`;
}

function placeOf({ host, failure }: Production): string {
  return failure === undefined ? host : `${host} (this folder can't log in there: ${failure})`;
}

function isMember(machine: Machine, { host, status }: Production): boolean {
  if (status === undefined) {
    // Only the machine's own data can tell. If that is unreadable, a node that serves isn't spare.
    if (machine.cluster === undefined) return machine.isServing;
    return storedPeersOf(machine).some((peer) => peer.host === host);
  }
  const members = membersOf(status.nodes.map((node) => `${node.id}=${node.peer}`).join());
  // The cluster may know the machine by another name.
  const hasMembersData =
    machine.cluster === status.cluster && members.some(({ id }) => id === machine.id);
  return hasMembersData || members.some((member) => member.host === machine.host);
}

function storedPeersOf({ nodes = [] }: Machine): readonly Member[] {
  return nodes.flatMap((node) => membersOf(node.replace(/.*@/, '1=')));
}

/** Returns undefined unless the machine serves with a majority. */
async function ask(draft: Draft, member: Member): Promise<Production | undefined> {
  const { host } = member;
  try {
    const node = { member, timeoutMs: surveyMs };
    return await withNode(readTarget(draft, {}), node, async (connection) => {
      // A read needs a majority, and waits for an election that is in progress.
      await connection.send(['DBSIZE']);
      return { host, status: clusterStatusOf(await connection.send(['FENCEPOST', 'STATUS'])) };
    });
  } catch (failure) {
    const isServing = await isReady(draft, host).catch(() => false);
    return isServing ? { host, status: undefined, failure: messageOf(failure) } : undefined;
  }
}

const readyMs = 3_000;

/** Needs no login. The certificate shows that the address hasn't passed to another program. */
async function isReady(draft: Draft, host: string): Promise<boolean> {
  const { config } = readNodeSettings(draft);
  const place = `${joinAddress(host, config.number('http-port'))}/readyz`;
  const options = { agent: false, signal: AbortSignal.timeout(readyMs) };
  const request = config.number('tls-port')
    ? https.get(`https://${place}`, { ...options, ca: readPem(draft, { ca: 'ca.crt' }).ca })
    : http.get(`http://${place}`, options);
  try {
    const [response]: http.IncomingMessage[] = await once(request, 'response');
    return response?.statusCode === 200;
  } finally {
    request.on('error', () => undefined).destroy();
  }
}
