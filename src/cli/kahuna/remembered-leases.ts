import { createHash, randomUUID } from 'node:crypto';
import fs from 'node:fs';
import { homedir, hostname } from 'node:os';
import path from 'node:path';
import { FencepostError, messageOf } from '../../base/errors.ts';
import { displayText } from '../../base/lossless-text.ts';
import { quoted } from '../../client/errors.ts';
import type { Settings } from '../../client/options/settings.ts';
import { replaceFile } from '../../store/replace-file.ts';
import { hasExited, readCallers } from './callers.ts';

/** A lease that `--lock` has acquired, and that no `--unlock` has ended yet. */
export interface RememberedLease {
  readonly owner: string;
  readonly token: number;
  /** Whether the user chose the owner, so that a later lease may have the same one. */
  readonly isOwnerChosen: boolean;
}

interface Entry extends RememberedLease {
  readonly file: string;
}

/** A script that lets its leases expire would otherwise fill the disk. */
const entryCountMax = 100;

/**
 * The leases of the calling script on one lock, so that `--unlock` needs no owner. Each script has
 * a folder, and no command reads that of another script.
 *
 * The subshells of a script may compete for the lock. So each lease has its own file, which stays
 * after its expiry, and a failed `--lock` leaves a file too.
 */
export class RememberedLeases {
  readonly #name: string;
  readonly #lock: string;
  readonly #root = stateFolder();

  constructor(name: string, { addresses, loginOf }: Settings) {
    const { username = 'default', database = 0 } = loginOf(addresses[0] ?? '');
    this.#name = name;
    this.#lock = JSON.stringify([addresses.toSorted(), username, database, name]);
  }

  /** @throws Error if the file can't be written */
  add(lease: RememberedLease): void {
    const prefix = this.#createPlace();
    const earlier = readEntries(prefix);
    replaceFile(`${prefix}${randomUUID()}.json`, JSON.stringify(lease), { mode: 0o600 });
    // A script that has retried its --lock has the lease now.
    const refusal = fs.statSync(`${prefix}refused`, { throwIfNoEntry: false });
    if (refusal !== undefined && refusal.mtimeMs < performance.timeOrigin)
      fs.rmSync(`${prefix}refused`, { force: true });
    // An owner that locks again has the same lease.
    const isSame = ({ owner, token }: Entry) => owner === lease.owner && token === lease.token;
    const others = earlier.filter((entry) => !isSame(entry));
    for (const { file } of [...earlier.filter(isSame), ...others.slice(0, 1 - entryCountMax)]) {
      fs.rmSync(file, { force: true });
    }
  }

  /** Records that `--lock` has failed. @throws Error if the file can't be written */
  addRefusal(): void {
    replaceFile(`${this.#createPlace()}refused`, '', { mode: 0o600 });
  }

  /**
   * Returns the lease of the script that runs this command.
   *
   * @throws FencepostError unless that script has exactly one
   */
  getOwn(): RememberedLease {
    try {
      const prefix = this.#findPlace();
      const entries = readEntries(prefix);
      const [only, second] = entries;
      if (only === undefined) throw new Error('no --lock of this script has remembered an owner');
      if (fs.existsSync(`${prefix}refused`)) throw new Error('a --lock of this script has failed');
      if (second === undefined) return only;
      const owners = entries.slice(-3).map(({ owner }) => displayText(owner));
      const count = `${entries.length} runs of --lock in this script have had no --unlock`;
      throw new Error(`${count}, the latest ones with the owners ${owners.join(', ')}`);
    } catch (failure) {
      const problem = `add --owner for lock ${quoted(this.#name)}: ${messageOf(failure)}`;
      throw new FencepostError('BAD_OPTION', problem);
    }
  }

  /** Forgets a lease. Without a token, that is the oldest one of the owner. */
  remove(owner: string, token: number | undefined): void {
    const entry = readEntries(this.#findPlace()).find(
      (each) => each.owner === owner && each.token === (token ?? each.token),
    );
    if (entry !== undefined) fs.rmSync(entry.file, { force: true });
  }

  /**
   * Returns the start of the paths of this script's files for the lock. A shell can replace itself
   * with its last command, so the nearest process that has a folder is the script.
   */
  #findPlace(): string {
    const root = fs.statSync(this.#root, { throwIfNoEntry: false });
    // Another user could make this one release any lock.
    const uid = process.getuid?.();
    if (root && uid !== undefined && (root.uid !== uid || (root.mode & 0o022) !== 0)) {
      throw new Error(`other users can write to ${this.#root}`);
    }
    const { processes, session } = readCallers();
    const folders = processes.map((each) => path.join(this.#root, hashOf(hostname()), each));
    const folder = folders.find((each) => fs.existsSync(each)) ?? folders.at(-1) ?? '';
    return path.join(folder, `${hashOf(session + this.#lock)}-`);
  }

  /** Also deletes the folders of the scripts that have exited. */
  #createPlace(): string {
    const prefix = this.#findPlace();
    fs.mkdirSync(path.dirname(prefix), { recursive: true, mode: 0o700 });
    const machine = path.dirname(path.dirname(prefix));
    for (const name of fs.readdirSync(machine).filter(hasExited))
      fs.rmSync(path.join(machine, name), { recursive: true, force: true });
    return prefix;
  }
}

function stateFolder(): string {
  const { XDG_STATE_HOME: state = '' } = process.env;
  const base = path.isAbsolute(state) ? state : path.join(homedir(), '.local', 'state');
  return path.join(base, 'fencepost', 'owners');
}

function hashOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 32);
}

/** Returns the oldest lease first. */
function readEntries(prefix: string): readonly Entry[] {
  const folder = path.dirname(prefix);
  return (fs.existsSync(folder) ? fs.readdirSync(folder) : [])
    .map((name) => path.join(folder, name))
    .filter((file) => file.startsWith(prefix) && file.endsWith('.json'))
    .flatMap((file) => findEntry(file) ?? [])
    .sort((a, b) => a.token - b.token);
}

/** @throws Error if the file is damaged: skipping it could leave only another subshell's lease */
function findEntry(file: string): Entry | undefined {
  try {
    const lease = JSON.parse(fs.readFileSync(file, 'utf8'));
    if (typeof lease?.owner === 'string' && Number.isSafeInteger(lease.token))
      return { ...lease, file };
  } catch (failure) {
    // Another run has just removed it.
    if (!fs.existsSync(file)) return undefined;
    if (!(failure instanceof SyntaxError)) throw failure;
  }
  throw new Error(`${file} is damaged; delete it`);
}
