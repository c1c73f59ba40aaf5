import { createHash, randomUUID } from 'node:crypto';
import fs from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';
import { FencepostError, messageOf } from '../../base/errors.ts';
import { displayText } from '../../base/lossless-text.ts';
import { quoted } from '../../client/errors.ts';
import type { Settings } from '../../client/options/settings.ts';
import { replaceFile } from '../../store/replace-file.ts';
import { type Callers, distanceBetween, mayBeRunning, readCallers } from './callers.ts';
import { findRecord, LeaseTraces, type TraceKind } from './lease-traces.ts';

/** A lease that `--lock` has acquired, and that no `--unlock` has ended yet. */
export interface RememberedLease {
  readonly owner: string;
  readonly token: number;
  /** Whether the user chose the owner, so that a later lease may have the same one. */
  readonly isOwnerChosen: boolean;
}

interface Entry extends RememberedLease, Callers {
  /** When `--lock` started. Another one can be refused before this entry is written. */
  readonly atMs: number;
  readonly file: string;
}

/** A script that lets its leases expire would otherwise fill the disk. */
const entryCountMax = 100;

/**
 * The leases of one user on one lock, so that `--unlock` needs no owner.
 *
 * Each lease has its own file, which stays after its expiry. If a new lease replaced it, a script
 * that has outlived its lease would find the owner of the next run, and release that one's lock.
 */
export class RememberedLeases {
  readonly #name: string;
  readonly #folder = stateFolder();
  readonly #prefix: string;
  readonly #traces: LeaseTraces;

  constructor(name: string, { addresses, loginOf }: Settings) {
    const { username = 'default', database = 0 } = loginOf(addresses[0] ?? '');
    const key = JSON.stringify([addresses.toSorted(), username, database, name]);
    this.#name = name;
    this.#prefix = `${createHash('sha256').update(key).digest('hex').slice(0, 32)}-`;
    this.#traces = new LeaseTraces({ folder: this.#folder, prefix: this.#prefix });
  }

  /** @throws Error if the file can't be written */
  add(lease: RememberedLease): void {
    fs.mkdirSync(this.#folder, { recursive: true, mode: 0o700 });
    const earlier = this.#read();
    const file = path.join(this.#folder, `${this.#prefix}${randomUUID()}.json`);
    const callers = readCallers();
    const atMs = performance.timeOrigin;
    replaceFile(file, JSON.stringify({ ...lease, ...callers, atMs }), { mode: 0o600 });
    this.#traces.removeOwn(callers);
    // An owner that locks again has the same lease.
    const isSame = ({ owner, token }: Entry) => owner === lease.owner && token === lease.token;
    const others = earlier.filter((entry) => !isSame(entry));
    for (const { file } of [...earlier.filter(isSame), ...others.slice(0, 1 - entryCountMax)]) {
      fs.rmSync(file, { force: true });
    }
  }

  /** Records that `--lock` has failed. @throws Error if the file can't be written */
  addRefusal(): void {
    fs.mkdirSync(this.#folder, { recursive: true, mode: 0o700 });
    this.#traces.add('refused');
  }

  /**
   * Returns the lease of the script that runs this command.
   *
   * @throws FencepostError unless it is clear which one that is
   */
  getOwn(): RememberedLease {
    const entries = this.#readOrRefuse(() => this.#read());
    const callers = readCallers();
    const distanceOf = (entry: Entry) => distanceBetween(callers, entry);
    const [nearest, next] = entries.toSorted((a, b) => distanceOf(a) - distanceOf(b));
    if (nearest === undefined) throw this.#refusal('--lock has remembered no owner');
    const isClear =
      next === undefined ||
      (distanceOf(nearest) < distanceOf(next) && nearest.session === callers.session);
    if (!isClear) {
      const owners = entries.slice(-3).map(({ owner }) => displayText(owner));
      const count = `${entries.length} runs of --lock have had no --unlock`;
      throw this.#refusal(`${count}, the latest ones with the owners ${owners.join(', ')}`);
    }
    // This script may have failed to get the lock, or have released it already.
    const shared = nearest.processes.findIndex((each) => callers.processes.includes(each));
    if (nearest.processes.slice(0, shared === -1 ? undefined : shared).some(mayBeRunning)) {
      throw this.#refusal('the remembered owner belongs to another script that is still running');
    }
    const ambiguity = this.#readOrRefuse(() => this.#traces.findAmbiguity(callers, nearest));
    if (ambiguity !== undefined) throw this.#refusal(ambiguity);
    return nearest;
  }

  /** Forgets a lease. Without a token, that is the oldest one of the owner. */
  remove(owner: string, token: number | undefined, kind: TraceKind): void {
    const entry = this.#read().find(
      (each) => each.owner === owner && each.token === (token ?? each.token),
    );
    if (entry === undefined) return;
    this.#traces.add(kind);
    fs.rmSync(entry.file, { force: true });
  }

  /** Returns the oldest lease first. */
  #read(): readonly Entry[] {
    const folder = fs.statSync(this.#folder, { throwIfNoEntry: false });
    if (folder === undefined) return [];
    // Another user could make this one release any lock.
    const uid = process.getuid?.();
    if (uid !== undefined && (folder.uid !== uid || (folder.mode & 0o022) !== 0)) {
      throw new Error(`other users can write to ${this.#folder}`);
    }
    return fs
      .readdirSync(this.#folder)
      .filter((name) => name.startsWith(this.#prefix))
      .flatMap((name) => findEntry(path.join(this.#folder, name)) ?? [])
      .sort((a, b) => a.token - b.token);
  }

  #readOrRefuse<Result>(read: () => Result): Result {
    try {
      return read();
    } catch (failure) {
      throw this.#refusal(`can't read the remembered owners: ${messageOf(failure)}`);
    }
  }

  #refusal(reason: string): FencepostError {
    const problem = `add --owner for lock ${quoted(this.#name)}: ${reason}`;
    return new FencepostError('BAD_OPTION', problem);
  }
}

function stateFolder(): string {
  const { XDG_STATE_HOME: state = '' } = process.env;
  const base = path.isAbsolute(state) ? state : path.join(homedir(), '.local', 'state');
  return path.join(base, 'fencepost', 'owners');
}

function findEntry(file: string): Entry | undefined {
  return findRecord<Entry>(
    file,
    ({ owner, token }) => typeof owner === 'string' && Number.isSafeInteger(token),
  );
}
