import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { hostname } from 'node:os';

/** The processes that have started a command. Two commands of one script have some in common. */
export interface Callers {
  /** The parent first. Each has the form `pid start host`, because process ids are used again. */
  readonly processes: readonly string[];
  /** The id of the session, as for `setsid`; empty if the system doesn't reveal it. */
  readonly session: string;
}

export function readCallers(): Callers {
  const processes: string[] = [];
  let found = findProcess(process.ppid);
  while (found !== undefined && !processes.includes(found.identity)) {
    processes.push(found.identity);
    found = findProcess(found.parent);
  }
  return { processes, session: findProcess(process.pid)?.session ?? '' };
}

/** Returns how many parents of `own` are not among those of `other`. */
export function distanceBetween(own: Callers, other: Callers): number {
  const at = own.processes.findIndex((each) => other.processes.includes(each));
  return at === -1 ? own.processes.length : at;
}

/** Like `distanceBetween`, but the same parent, or else the same session, breaks a tie. */
export function fineDistanceBetween(own: Callers, other: Callers): number {
  if (own.processes.length > 0 && own.processes[0] === other.processes[0]) return 0;
  return 2 * distanceBetween(own, other) + (own.session === other.session ? 1 : 2);
}

/** Returns whether one of `Callers.processes` may still run. One on another machine may. */
export function mayBeRunning(identity: string): boolean {
  if (!identity.endsWith(` ${hostname()}`)) return true;
  return findProcess(Number.parseInt(identity, 10))?.identity === identity;
}

interface Process {
  readonly identity: string;
  readonly parent: number;
  readonly session: string;
}

function findProcess(pid: number): Process | undefined {
  if (!(pid > 0)) return undefined;
  try {
    const { state, parent, start, session } = readProcess(pid);
    // A zombie has exited.
    if (state.startsWith('Z')) return undefined;
    return { identity: `${pid} ${start} ${hostname()}`, parent: Number(parent), session };
  } catch {
    return undefined;
  }
}

/** @throws Error if there is no such process */
function readProcess(pid: number) {
  if (existsSync('/proc/self/stat')) {
    // The fields of proc_pid_stat(5), from the third one on. The name may contain anything.
    const stat = readFileSync(`/proc/${pid}/stat`, 'latin1');
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    const [state = '', parent, , session = ''] = fields;
    return { state, parent, session, start: fields[19] };
  }
  if (process.platform === 'win32') {
    process.kill(pid, 0);
    return { state: '', parent: '0', session: '', start: '' };
  }
  const line = execFileSync(
    'ps',
    ['-o', 'state=', '-o', 'ppid=', '-o', 'lstart=', '-p', `${pid}`],
    {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
      env: { ...process.env, LC_ALL: 'C', TZ: 'UTC' },
    },
  );
  const [state = '', parent, ...start] = line.trim().split(/\s+/);
  return { state, parent, session: '', start: start.join('-') };
}
