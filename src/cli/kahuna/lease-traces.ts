import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { replaceFile } from '../../store/replace-file.ts';
import { type Callers, distanceBetween, fineDistanceBetween, readCallers } from './callers.ts';

/** `refused`: `--lock` failed. `expired`: `--unlock` came too late. `released`: it succeeded. */
export type TraceKind = 'refused' | 'expired' | 'released';

interface Trace extends Callers {
  readonly kind: TraceKind;
  readonly atMs: number;
  readonly file: string;
}

const traceCountMax = 100;

const traceAgeMsMax = 30 * 24 * 3_600_000;

/**
 * The scripts that have used a lock, but have no lease. Such a script may still run `--unlock`, for
 * example in a trap, and must not get the lease of another one.
 */
export class LeaseTraces {
  readonly #folder: string;
  readonly #prefix: string;

  constructor(place: { readonly folder: string; readonly prefix: string }) {
    this.#folder = place.folder;
    this.#prefix = `trace-${place.prefix}`;
  }

  add(kind: TraceKind): void {
    const atMs = Date.now();
    const file = path.join(this.#folder, `${this.#prefix}${randomUUID()}.${atMs}.json`);
    replaceFile(file, JSON.stringify({ kind, atMs, ...readCallers() }), { mode: 0o600 });
    for (const { file } of this.#read().slice(0, -traceCountMax)) fs.rmSync(file, { force: true });
    // Includes other locks, because their names may never be used again.
    for (const name of fs.readdirSync(this.#folder)) {
      const ageMs = atMs - Number(/^trace-.*\.(\d+)\.json$/.exec(name)?.[1]);
      if (ageMs > traceAgeMsMax) fs.rmSync(path.join(this.#folder, name), { force: true });
    }
  }

  /** Removes the traces of a script that has a lease again, even if it has locked in a subshell. */
  removeOwn(callers: Callers): void {
    for (const { processes, session, file } of this.#read()) {
      const isOwn = session === callers.session && callers.processes.includes(processes[0] ?? '');
      if (isOwn) fs.rmSync(file, { force: true });
    }
  }

  /** Returns why the callers may be a script without a lease, rather than the one that has it. */
  findAmbiguity(callers: Callers, lease: Callers & { readonly atMs: number }): string | undefined {
    const traces = this.#read();
    const releasedAtMs = traces.findLast(({ kind }) => kind === 'released')?.atMs ?? 0;
    // If every earlier trace won a tie, steps in separate shells could use a lock only once.
    const winsTie = ({ kind, atMs }: Trace): boolean =>
      kind === 'refused'
        ? atMs >= lease.atMs
        : kind === 'expired' && atMs > releasedAtMs && distanceBetween(callers, lease) > 0;
    const rival = traces.findLast((trace) => {
      const lead = fineDistanceBetween(callers, lease) - fineDistanceBetween(callers, trace);
      return lead > 0 || (lead === 0 && winsTie(trace));
    });
    if (rival === undefined) return undefined;
    const what = rival.kind === 'refused' ? 'whose --lock failed' : 'that has already run --unlock';
    return `this may be a script ${what}, and the remembered owner that of another one`;
  }

  /** Returns the oldest trace first. */
  #read(): readonly Trace[] {
    return fs
      .readdirSync(this.#folder)
      .filter((name) => name.startsWith(this.#prefix) && name.endsWith('.json'))
      .flatMap(
        (name) =>
          findRecord<Trace>(path.join(this.#folder, name), ({ atMs }) => Number.isFinite(atMs)) ??
          [],
      )
      .sort((a, b) => a.atMs - b.atMs);
  }
}

/** @throws Error if the file is damaged: skipping it could leave only another script's lease */
export function findRecord<Content extends Callers & { readonly file: string }>(
  file: string,
  isValid: (content: Partial<Content>) => boolean,
): Content | undefined {
  try {
    const content = JSON.parse(fs.readFileSync(file, 'utf8'));
    if (Array.isArray(content?.processes) && isValid(content)) return { ...content, file };
  } catch (failure) {
    // Another run has just removed it.
    if (!fs.existsSync(file)) return undefined;
    if (!(failure instanceof SyntaxError)) throw failure;
  }
  throw new Error(`${file} is damaged; delete it`);
}
