import { setTimeout as sleep } from 'node:timers/promises';
import { hasOnePartition } from '../../commands/server/cluster-view.ts';
import {
  type ClusterStatus,
  clusterStatusOf,
  nodeSummaryOf,
  warningsOf,
} from '../../inspection/cluster-status.ts';
import { formatDuration } from '../duration.ts';
import { exitCodes, lostMajorityAdvice } from '../exit-codes.ts';
import { formatTable } from '../output.ts';
import { type Answer, type CallOptions, sendCommand } from '../send-command.ts';

interface StatusFlags {
  readonly json?: boolean | undefined;
  /** How many milliseconds to wait for the state `ok`. */
  readonly wait?: number | undefined;
}

const statusRequest = ['FENCEPOST', 'STATUS'];

/**
 * `fencepost cluster status`: shows the nodes and partitions as seen by the queried node.
 *
 * @returns the exit code, which indicates whether a leader or a voter is missing
 */
export async function showCluster(
  options: CallOptions,
  { json, wait }: StatusFlags,
): Promise<number> {
  const answer = await (wait ? waitUntilOk(wait, options) : sendCommand(statusRequest, options));
  if (!answer.ok) return answer.exitCode;
  const status = clusterStatusOf(answer.reply);
  const isTerminal = options.output.isTTY === true;
  options.output.write(json ? statusJson(status) : statusText(status, isTerminal));
  if (status.state === 'ok') return exitCodes.done;
  if (status.state.startsWith('degraded')) return exitCodes.degraded;
  const downCount = status.nodes.filter(({ state }) => state === 'down').length;
  if (!json && downCount * 2 >= status.nodes.length) options.writeError(lostMajorityAdvice);
  return exitCodes.leaderless;
}

const statusPollMs = 500;

/** Even the last request of a wait gets this much time, so that it can return a status. */
const lastReplyMs = 5_000;

/** Returns the last answer. Prints each new reason for waiting to standard error. */
async function waitUntilOk(waitMs: number, options: CallOptions): Promise<Answer> {
  const deadlineMs = performance.now() + waitMs;
  for (let printed = ''; ; await sleep(statusPollMs)) {
    const leftMs = Math.max(lastReplyMs, Math.ceil(deadlineMs - performance.now()));
    const errors: string[] = [];
    const answer = await sendCommand(statusRequest, {
      ...options,
      timeoutMs: Math.min(options.timeoutMs || leftMs, leftMs),
      writeError: (line) => errors.push(line),
    });
    const reason = answer.ok ? clusterStatusOf(answer.reply).state : errors.join('; ');
    if (answer.ok && reason === 'ok') return answer;
    if (!answer.ok && !answer.isTemporary) {
      options.writeError(reason);
      return answer;
    }
    if (performance.now() >= deadlineMs) {
      options.writeError(`stopped waiting after ${formatDuration(waitMs)}: ${reason}`);
      return answer;
    }
    if (reason !== printed) options.writeError(`waiting: ${reason}`);
    printed = reason;
  }
}

/**
 * `fencepost cluster add | end-recovery | promote | remove | replace | transfer`: changes the
 * cluster and waits until the change is complete. The cluster completes a recorded change even if
 * this command is interrupted.
 *
 * @param args the subcommand of FENCEPOST and its arguments
 * @returns the exit code
 */
export async function changeCluster(
  args: readonly string[],
  options: CallOptions,
): Promise<number> {
  const answer = await sendCommand(['FENCEPOST', ...args], options);
  if (!answer.ok) return answer.exitCode;
  const [action, id = ''] = args;
  if (action === 'end-recovery') {
    const outcome =
      answer.reply === 0 ? 'no recovery period was running' : 'ended the recovery period';
    options.output.write(`${outcome}; the server grants all locks\n`);
    return exitCodes.done;
  }
  if (action === 'replace') {
    options.output.write(`node ${id} is copying the data of the other nodes; waiting for "ok"\n`);
    // The states on the way would advise a replacement again, or the recovery of a lost majority.
    await waitUntilOk(copyMsMax, { ...options, writeError: () => {} });
    return await showCluster(options, {});
  }
  const isLearner = action === 'add' && !(await isMeantToVote(id, options));
  const hint = isLearner ? '; a new node votes once it is promoted' : '';
  options.output.write(`${outcomeOf(args)}${hint}\n`);
  return exitCodes.done;
}

const copyMsMax = 300_000;

/** A node that replaces a voter needs no promotion. */
async function isMeantToVote(id: string, options: CallOptions): Promise<boolean> {
  const answer = await sendCommand(statusRequest, { ...options, writeError: () => {} });
  const nodes = answer.ok ? clusterStatusOf(answer.reply).nodes : [];
  return nodes.some((node) => node.id === id && (node.wanted ?? node.role) === 'voter');
}

function outcomeOf([action, first = '', second = '']: readonly string[]): string {
  switch (action) {
    case 'add':
      return `node ${first} is a member of the cluster`;
    case 'promote':
      return `node ${first} is a voter`;
    case 'remove':
      return `node ${first} is not a member of the cluster`;
    default:
      return first.toLowerCase() === 'all'
        ? `node ${second} is the leader`
        : `node ${second} leads partition ${first}`;
  }
}

/** Has the fields of `/v1/cluster`, and the others that the tables show. */
function statusJson(status: ClusterStatus): string {
  const idsOf = (text = '') => (text === '' ? [] : text.split('/').map(Number));
  const partitions = status.partitions.map((partition) => {
    const { id, slots, leader, term, commit, applied, last, waiting = null } = partition;
    const [firstSlot = null, lastSlot = null] = slots ? slots.split('-').map(Number) : [];
    return {
      id: Number(id),
      firstSlot,
      lastSlot,
      leader: Number(leader) || null,
      term: Number(term),
      commit: Number(commit),
      applied: Number(applied),
      lag: Number(last) - Number(applied),
      voters: idsOf(partition.voters),
      learners: idsOf(partition.learners),
      outgoing: idsOf(partition.outgoing),
      waiting,
    };
  });
  const json = JSON.stringify({
    ...status,
    cluster: status.cluster === 'none' ? null : status.cluster,
    node: Number(status.node),
    nodes: status.nodes.map((node) => ({
      ...nodeSummaryOf(node),
      wantedRole: node.wanted ?? null,
      lastError: node.error,
    })),
    partitions,
  });
  return `${json}\n`;
}

function statusText(status: ClusterStatus, isTerminal: boolean): string {
  const { cluster, node, state, partitions } = status;
  const who = cluster === 'none' ? 'no cluster' : `cluster ${cluster}`;
  const summary = `${who}: ${state}, as seen by node ${node}`;
  // Scripts read these tables by their columns, so only a terminal gets the shorter form.
  const isShort = hasOnePartition(partitions) && isTerminal;
  const tables = `${nodeTable(status, isShort)}\n${partitionTable(partitions, isShort)}`;
  const notes = `${redlockLines(status)}${warningLines(status)}`;
  return `${summary}\n\n${tables}${errorLines(status)}${notes}`;
}

/** The suffix shown after a node's current role while the role is changing. */
const wantedRoles: ReadonlyMap<string, string> = new Map([
  ['voter', ', to become a voter'],
  ['learner', ', to become a learner'],
  ['removed', ', to be removed'],
]);

function nodeTable({ nodes, partitions }: ClusterStatus, isShort: boolean): string {
  const rows = nodes.map(({ id, peer, client, state, role, wanted = '', leads, version }) => {
    const ledCount = isShort ? Number(partitions[1]?.leader === id) : leads;
    const roles = `${role}${wantedRoles.get(wanted) ?? ''}`;
    return [id, peer, client, state, roles, ledCount, version ?? 'unknown'];
  });
  return formatTable(['NODE', 'PEERS AT', 'CLIENTS AT', 'STATE', 'ROLE', 'LEADS', 'VERSION'], rows);
}

/** Formats the partitions. Partition 0 has no slots. */
function partitionTable(partitions: ClusterStatus['partitions'], isShort: boolean): string {
  const rows = partitions.map((partition) => {
    const { id, slots, leader, term, commit, applied } = partition;
    const { voters = '', learners = '', outgoing = '' } = partition;
    const members = [
      voters,
      ...(learners === '' ? [] : [`learning ${learners}`]),
      ...(outgoing === '' ? [] : [`changing from ${outgoing}`]),
    ];
    const shownLeader = leader === '0' ? 'none' : leader;
    return [id, slots, shownLeader, term, commit, applied, members.join(', ')];
  });
  const heads = ['PARTITION', 'SLOTS', 'LEADER', 'TERM', 'COMMIT', 'APPLIED', 'VOTERS'];
  if (!isShort) return formatTable(heads, rows);
  // Shows only the group that stores the locks, without its number and slots.
  return formatTable(
    heads.slice(2),
    rows.slice(1).map((row) => row.slice(2)),
  );
}

function errorLines({ nodes }: ClusterStatus): string {
  const lines = nodes.flatMap(({ id, error }) =>
    error === undefined ? [] : `last error with node ${id}: ${error}\n`,
  );
  return lines.length === 0 ? '' : `\n${lines.join('')}`;
}

/** Returns the addresses to paste into a Redlock library, if any voter has that port. */
function redlockLines(status: ClusterStatus): string {
  const voters = status.nodes.filter(({ role }) => role !== 'learner');
  const addresses = voters.flatMap(({ redlock }) => redlock ?? []);
  if (addresses.length === 0) return '';
  return `\nonly for Redlock libraries: ${addresses.join(',')}\n`;
}

/** These don't change the exit code: a rolling change of a setting waits for it after each node. */
function warningLines(status: ClusterStatus): string {
  const lines = warningsOf(status).map((text) => `warning: ${text}\n`);
  return lines.length === 0 ? '' : `\n${lines.join('')}`;
}
