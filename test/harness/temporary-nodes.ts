import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** A value for TMPDIR that shows what `startServer` or `fencepost dev` leaves behind. */
export class TemporaryNodes {
  readonly folder = mkdtempSync(join(tmpdir(), 'fencepost-nodes-'));

  /** Returns the data folders, and the ids of the processes that have one as an argument. */
  list(): { readonly folders: readonly string[]; readonly pids: readonly number[] } {
    const processes = existsSync('/proc') ? readdirSync('/proc') : [];
    const pids = processes.filter((pid) => commandOf(pid).includes(this.folder));
    return { folders: readdirSync(this.folder), pids: pids.map(Number) };
  }

  remove(): void {
    rmSync(this.folder, { recursive: true, force: true });
  }
}

export const noNodes = { folders: [], pids: [] };

function commandOf(pid: string): string {
  try {
    return /^[0-9]+$/.test(pid) ? readFileSync(`/proc/${pid}/cmdline`, 'utf8') : '';
  } catch {
    // The process has ended.
    return '';
  }
}
