import { randomUUID } from 'node:crypto';
import { Connection } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { findingsIn, type ReportedFinding } from '../harness/findings.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { Prng } from '../harness/prng.ts';
import { startServer } from '../harness/server-process.ts';

/*
 * Workers that release their locks with a plain DEL, and are sometimes late. Six teams share the
 * server, each with its own locks: three kinds of workers, with and without the guard.
 */

const workerCount = 24;
const lockCount = 4;
const ttlMs = 400;
const quickWorkMs = 150;
const slowWorkMs = 550;
const slowPercent = 15;
const pollMs = 40;
/** Client and server both truncate times to milliseconds. */
const roundingMs = 2;
const args = ['--guard-locks', 'guarded:*'];

/** The server can tell the first two kinds apart, by their names or by their connections. */
const workerKinds = ['named-pools', 'unnamed-connections', 'unnamed-pools'] as const;

type WorkerKind = (typeof workerKinds)[number];

/** Returns a table with a row per team, on one node and on three. */
export async function measureLateHolders(holdsPerWorker: number): Promise<readonly string[][]> {
  const heading = ['nodes', 'team', 'holds', 'slow', 'ended early'];
  return [
    [...heading, 'late-holder', 'lock-taken-away', 'guarded', 'close-call', 'overlaps'],
    ...(await onOneNode(holdsPerWorker)).map((row) => ['1', ...row]),
    ...(await onThreeNodes(holdsPerWorker)).map((row) => ['3', ...row]),
  ];
}

async function onOneNode(holdsPerWorker: number): Promise<readonly string[][]> {
  const server = await startServer({ args });
  try {
    const teams = newTeams();
    await Promise.all(teams.map((team) => team.run([server.port, server.port], holdsPerWorker)));
    return await rowsOf(teams, server.port);
  } finally {
    await server.stop();
  }
}

/** Workers connect to the followers, and each pool to both. The leader is killed halfway. */
async function onThreeNodes(holdsPerWorker: number): Promise<readonly string[][]> {
  const group = await NodeGroup.start({ partitionCount: 1, args });
  try {
    await group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', '3');
    const teams = newTeams();
    const ports = [group.place(1).port, group.place(2).port];
    const killLeader = async (): Promise<void> => {
      const isHalfway = (team: Team): boolean => 2 * team.holds >= workerCount * holdsPerWorker;
      await eventually('half of the holds', 600_000, () => teams.some(isHalfway) || undefined);
      await group.end(3, 'SIGKILL');
    };
    await Promise.all([killLeader(), ...teams.map((team) => team.run(ports, holdsPerWorker))]);
    return await rowsOf(teams, group.place(1).port);
  } finally {
    await group.stop();
  }
}

function newTeams(): readonly Team[] {
  return ['plain', 'guarded'].flatMap((guard) =>
    workerKinds.map((kind) => new Team(`${guard}:${kind}`, kind)),
  );
}

async function rowsOf(teams: readonly Team[], port: number): Promise<readonly string[][]> {
  const connection = await Connection.open(port);
  const findings = findingsIn(await connection.send('KDOCTOR'));
  connection.close();
  return teams.map((team) => team.row(findings));
}

interface Hold {
  /** Until then, the worker may rely on its lock. */
  readonly validUntilMs: number;
}

class Team {
  holds = 0;
  readonly #name: string;
  readonly #kind: WorkerKind;
  /** The latest hold of each lock, while its worker is working. */
  readonly #working = new Map<string, Hold>();
  /** All teams have the same seed, and so the same number of slow holds. */
  readonly #random = new Prng(1);
  #slow = 0;
  #endedEarly = 0;

  constructor(name: string, kind: WorkerKind) {
    this.#name = name;
    this.#kind = kind;
  }

  async run(ports: readonly number[], holdsPerWorker: number): Promise<void> {
    const work = async (worker: number): Promise<void> => {
      const isPool = this.#kind !== 'unnamed-connections';
      const own = ports.filter((_, at) => isPool || at === worker % ports.length);
      const pool = await Promise.all(own.map((port) => Connection.open(port)));
      const name = this.#kind === 'named-pools' ? `worker-${worker}` : '';
      await Promise.all(pool.map((connection) => connection.send('CLIENT', 'SETNAME', name)));
      const send: Send = async (...request) => {
        pool.reverse();
        const reply = await pool[0]?.send(...request);
        if (reply instanceof Error) throw reply;
        return reply;
      };
      for (let round = 0; round < holdsPerWorker; round += 1) {
        await this.#hold(send, `${this.#name}:${(worker + round) % lockCount}`);
      }
      for (const connection of pool) connection.close();
    };
    await Promise.all(Array.from({ length: workerCount }, (_, worker) => work(worker)));
  }

  row(findings: readonly ReportedFinding[]): string[] {
    const own = findings.filter(({ key }) => key.startsWith(`${this.#name}:`));
    const countOf = (kind: string): number =>
      own.reduce((sum, finding) => sum + (finding.kind === kind ? finding.count : 0), 0);
    const guarded = own.reduce((sum, finding) => sum + finding.guarded, 0);
    const seen = [
      countOf('late-holder'),
      countOf('lock-taken-away'),
      guarded,
      countOf('close-call'),
      own.reduce((sum, finding) => sum + finding.overlaps, 0),
    ];
    return [this.#name, ...[this.holds, this.#slow, this.#endedEarly, ...seen].map(String)];
  }

  async #hold(send: Send, key: string): Promise<void> {
    let sentAtMs = monotonicMs();
    while ((await send('SET', key, randomUUID(), 'NX', 'PX', String(ttlMs))) !== 'OK') {
      await elapse(pollMs);
      sentAtMs = monotonicMs();
    }
    if (monotonicMs() < (this.#working.get(key)?.validUntilMs ?? 0)) this.#endedEarly += 1;
    const hold = { validUntilMs: sentAtMs + ttlMs - roundingMs };
    this.#working.set(key, hold);
    this.holds += 1;
    const isSlow = this.#random.below(100) < slowPercent;
    if (isSlow) this.#slow += 1;
    await elapse(isSlow ? slowWorkMs : quickWorkMs);
    if (this.#working.get(key) === hold) this.#working.delete(key);
    await send('DEL', key);
  }
}

type Send = (...request: readonly string[]) => Promise<unknown>;
