import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, readlinkSync } from 'node:fs';

/** The processes that have started this command. */
export interface Callers {
  /**
   * This process, the subshells and wrappers above it, and at last their script. Each has the form
   * `pid-start`, because process ids are used again.
   */
  readonly processes: readonly string[];
  /** Separates the jobs of one parent, such as cron. Empty if the system doesn't reveal it. */
  readonly session: string;
}

/** @throws Error if a process can't be read */
export function readCallers(): Callers {
  const own = readProcess(process.pid);
  const processes = [`${process.pid}-${own.start}`];
  // A script outside this container has the id 0.
  for (let pid = process.ppid; pid > 0;) {
    const { start, parent, isSubshell, words } = readProcess(pid);
    processes.push(`${pid}-${start}`);
    if (!isSubshell && !isWrapper(words)) break;
    pid = parent;
  }
  return { processes, session: own.session };
}

/** Returns whether one of `Callers.processes` on this machine has certainly exited. */
export function hasExited(identity: string): boolean {
  try {
    process.kill(Number.parseInt(identity, 10), 0);
    return false;
  } catch (failure) {
    return failure instanceof Error && 'code' in failure && failure.code === 'ESRCH';
  }
}

/** A program such as `timeout` has this command's arguments at the end of its own. */
function isWrapper(words: readonly string[]): boolean {
  const args = process.argv.slice(2);
  return words.slice(-args.length).join('\0') === args.join('\0');
}

interface Process {
  readonly start: string;
  readonly parent: number;
  readonly session: string;
  /** Whether it is a fork of a shell. The forks of other programs are usually separate workers. */
  readonly isSubshell: boolean;
  /** Its arguments, if the system reveals where each one ends. */
  readonly words: readonly string[];
}

const shellPath = /(sh|busybox)[\d.-]*( \(deleted\))?$/;

/** PF_FORKNOEXEC of Linux, and its opposite P_EXEC of macOS and the BSDs. */
const processFlags = { onlyForked: 0x40, executed: 0x4000 } as const;

function readProcess(pid: number): Process {
  if (existsSync('/proc/self/stat')) {
    // The fields of proc_pid_stat(5), from the third one on. The name may contain anything.
    const stat = readFileSync(`/proc/${pid}/stat`, 'latin1');
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    const [, parent, , session = '', , , flags] = fields;
    // The program of another user can't be read.
    const program = existsSync(`/proc/${pid}/exe`) ? readlinkSync(`/proc/${pid}/exe`) : '';
    const isSubshell = (Number(flags) & processFlags.onlyForked) !== 0 && shellPath.test(program);
    const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0').slice(0, -1);
    return { start: fields[19] ?? '', parent: Number(parent), session, isSubshell, words };
  }
  if (process.platform === 'win32')
    return { start: '', parent: 0, session: '', isSubshell: false, words: [] };
  const columns = ['ppid', 'flags', 'lstart', 'comm'].flatMap((name) => ['-o', `${name}=`]);
  const line = execFileSync('ps', [...columns, '-p', `${pid}`], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'ignore'],
    env: { ...process.env, LC_ALL: 'C', TZ: 'UTC' },
  }).trim();
  const [parent, flags = '', ...rest] = line.split(/\s+/);
  const isFork = (Number.parseInt(flags, 16) & processFlags.executed) === 0;
  const isSubshell = isFork && shellPath.test(line);
  // `lstart` has five words.
  const start = rest.slice(0, 5).join('-');
  return { start, parent: Number(parent), session: '', isSubshell, words: [] };
}
