import { readFileSync } from 'node:fs';

/** The resources that a process has used since its start (proc(5)). */
export interface ProcessUsage {
  readonly cpuMs: number;
  /** Bytes written to files and sockets. */
  readonly writtenBytes: number;
  /** The system calls that have written them. */
  readonly writeCount: number;
}

/** The unit in /proc/PID/stat: USER_HZ is 100 on every Linux that Node.js supports. */
const msPerTick = 10;

export function usageOf(pid: number): ProcessUsage {
  const stat = readFileSync(`/proc/${pid}/stat`, 'latin1');
  // The command name can contain spaces. Fields 14 and 15 are user and system time.
  const [user = 0, system = 0] = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(11, 13)
    .map(Number);
  const io = readFileSync(`/proc/${pid}/io`, 'latin1');
  const [, wchar = '0'] = /^wchar: (\d+)$/m.exec(io) ?? [];
  const [, syscw = '0'] = /^syscw: (\d+)$/m.exec(io) ?? [];
  const cpuMs = (user + system) * msPerTick;
  return { cpuMs, writtenBytes: Number(wchar), writeCount: Number(syscw) };
}
