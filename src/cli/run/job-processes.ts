import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

/** Lists the jobs that a process belongs to. All processes of a job inherit it. */
export const jobVariable = 'FENCEPOST_JOB';

/** Contains the number of the job's marker, an open file whose name contains the job's id. */
export const markerVariable = 'FENCEPOST_JOB_FD';

interface ListedProcess {
  readonly pid: number;
  readonly parent: number;
  readonly group: number;
  /** Only known on Linux. */
  readonly session?: number;
  /** Differs from that of an earlier process with the same id. */
  readonly start: string;
  readonly readEnvironment: () => string;
}

/**
 * The processes that a command has started. One belongs to the job if it has the job's id in its
 * environment, is in its process group, has its marker open, or descends from one that belongs to
 * it. A new title overwrites the environment, so only the marker may be left.
 */
export class JobProcesses {
  readonly #id: string;
  /** `fencepost run`, on Linux. */
  readonly #run: ListedProcess | undefined;
  #group: number | undefined;
  /** The processes of the last listing, which may since have lost their parents. */
  #known = new Set<string>();

  constructor(id: string, runPid: number) {
    this.#id = id;
    this.#run = findProcess(runPid);
  }

  /** The command's own process group, until a listing finds it empty. */
  get group(): number | undefined {
    return this.#group;
  }

  /** @param isGroup whether the command leads its own process group */
  addCommand(pid: number, isGroup: boolean): void {
    if (isGroup) this.#group = pid;
    const listed = process.platform === 'linux' ? findProcess(pid) : undefined;
    if (listed !== undefined) this.#known.add(nameOf(listed));
  }

  /** Returns the ids of the running processes. */
  list(): readonly number[] {
    // A process that forks and exits during one listing can hide its child from it.
    const found = this.#listOnce();
    return found.length > 0 ? found : this.#listOnce();
  }

  /** Sends SIGTERM, and SIGKILL after `graceMs`. Resolves when no process is left. */
  async stop(graceMs: number): Promise<void> {
    const killAtMs = performance.now() + graceMs;
    const stopped = this.list();
    let pids = stopped;
    // Later processes may be cleaning up for the command, so they get no SIGTERM.
    for (const signal of ['SIGTERM', 'SIGCONT'] as const) signalAll(pids, signal);
    while (pids.length > 0) {
      const leftMs = killAtMs - performance.now();
      if (leftMs <= 0) signalAll(pids, 'SIGKILL');
      await sleep(leftMs > 0 ? Math.min(leftMs, pollMs) : pollMs);
      pids = this.list();
    }
    // A check of a pid file takes a zombie for a running process. Not every init reaps them.
    const endMs = performance.now() + reapMsMax;
    while (performance.now() < endMs && stopped.some(isZombie)) await sleep(pollMs);
  }

  #listOnce(): readonly number[] {
    const all = process.platform === 'linux' ? listFromProc() : listFromPs();
    // Once a group is empty, its id may be used again.
    if (!all.some(({ group }) => group === this.#group)) this.#group = undefined;
    const later = all.filter(
      ({ pid, start }) => pid !== this.#run?.pid && Number(start) >= Number(this.#run?.start),
    );
    const services = this.#servicesAmong(later);
    const marked = new Set(later.filter((each) => !services.has(each) && this.#hasMarker(each)));
    const found = new Set(
      all.filter(
        (each) =>
          each.group === this.#group ||
          (this.#known.has(nameOf(each)) && !services.has(each)) ||
          marked.has(each) ||
          each.readEnvironment().includes(this.#id),
      ),
    );
    for (const { pid } of found) for (const each of all) if (each.parent === pid) found.add(each);
    this.#known = new Set(Array.from(found, nameOf));
    return Array.from(found, ({ pid }) => pid).filter((pid) => pid !== process.pid);
  }

  /**
   * Returns the processes that were started with `env -u FENCEPOST_JOB setsid`, and their
   * descendants. They inherit the marker, and not every shell can close it.
   */
  #servicesAmong(all: readonly ListedProcess[]): ReadonlySet<ListedProcess> {
    const services = new Set(
      all.filter(({ session, readEnvironment }) => {
        if (session === this.#run?.session || session === this.#group) return false;
        const environment = readEnvironment();
        const entries = environment.split('\0').slice(0, -1);
        const isIntact =
          entries.every((entry) => entry.includes('=')) &&
          entries.some((entry) => entry.startsWith(`${markerVariable}=`));
        return isIntact && !environment.includes(this.#id);
      }),
    );
    for (const { pid } of services) {
      for (const each of all) if (each.parent === pid || each.session === pid) services.add(each);
    }
    return services;
  }

  #hasMarker({ pid }: ListedProcess): boolean {
    try {
      const descriptors = fs.readdirSync(`/proc/${pid}/fd`);
      return descriptors.some((each) => targetOf(Number(each), pid).includes(this.#id));
    } catch {
      // It has exited, or belongs to another user.
      return false;
    }
  }
}

const pollMs = 20;

const reapMsMax = 3_000;

/** A negative id stands for a process group. */
export function signalAll(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch {
      // It has exited, or belongs to another user. Callers wait until it is no longer listed.
    }
  }
}

/** Returns what a descriptor refers to on Linux, or an empty text if it isn't open. */
export function targetOf(descriptor: number, pid: number | 'self' = 'self'): string {
  try {
    return fs.readlinkSync(`/proc/${pid}/fd/${descriptor}`);
  } catch {
    return '';
  }
}

function isZombie(pid: number): boolean {
  return readOrEmpty(`/proc/${pid}/stat`).includes(') Z ');
}

function nameOf({ pid, start }: ListedProcess): string {
  return `${pid} ${start}`;
}

function listFromProc(): readonly ListedProcess[] {
  const pids = fs.readdirSync('/proc').map(Number).filter(Number.isInteger);
  return pids.flatMap((pid) => findProcess(pid) ?? []);
}

/** `PF_KTHREAD` */
const kernelThreadFlag = 0x200000;

/** Reads /proc/PID/stat; see proc(5). Returns undefined after an exit, and for a kernel thread. */
function findProcess(pid: number): ListedProcess | undefined {
  const stat = readOrEmpty(`/proc/${pid}/stat`);
  // The name of the program precedes the fields, and can contain any character.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  const [state, parent, group, session] = fields;
  const threadCount = Number(fields[17]);
  const start = fields[19] ?? '';
  // The first thread of a process can exit before the others.
  if (stat === '' || ((state === 'Z' || state === 'X') && threadCount <= 1)) return undefined;
  if ((Number(fields[6]) & kernelThreadFlag) !== 0) return undefined;
  const readEnvironment = (): string => readOrEmpty(`/proc/${pid}/environ`);
  const ids = { pid, parent: Number(parent), group: Number(group), session: Number(session) };
  return { ...ids, start, readEnvironment };
}

function readOrEmpty(file: string): string {
  try {
    // Only this encoding has a fast path in Node.js.
    return fs.readFileSync(file, 'utf8');
  } catch {
    return '';
  }
}

/** On macOS and the BSDs, `ps` appends the environment to the command. */
function listFromPs(): readonly ListedProcess[] {
  const columns = ['pid', 'ppid', 'pgid', 'stat', 'lstart', 'command'].map((name) => `-o${name}=`);
  const environment = process.platform === 'darwin' ? '-E' : '-e';
  const options = { encoding: 'latin1', maxBuffer: Number.POSITIVE_INFINITY } as const;
  const lines = execFileSync('ps', ['-A', '-ww', environment, ...columns], options).split('\n');
  return lines.flatMap((line) => {
    const [, pid, parent, group, state = 'Z', start = ''] =
      /^ *(\d+) +(\d+) +(\d+) +(\S+) +(.{24})/.exec(line) ?? [];
    if (state.startsWith('Z')) return [];
    const ids = { pid: Number(pid), parent: Number(parent), group: Number(group) };
    return { ...ids, start, readEnvironment: () => line };
  });
}
