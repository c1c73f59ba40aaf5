import fs from 'node:fs';
import { join, resolve } from 'node:path';
import { changeBuild } from '../harness/built-code.ts';
import { applyEdit, type Edit } from '../mutants/mutant.ts';
import type { Opening } from './steps.ts';

interface Mutant {
  readonly edits: readonly Edit[];
  /** Whether the bug shows with clock-based tokens. Otherwise the servers run without them. */
  readonly hasClockTokens?: boolean;
  /** The slip that reveals the bug soonest. */
  readonly opening?: Opening;
}

const fork = 'src/recovery/fork.ts';
const store = 'src/store/store.ts';
const floor = { file: 'src/keyspace/keyspace.ts', from: 'Math.max(this.lastToken, tokenFloor())' };

/** Each mutant removes one part of the rule for forks, or of clock-based tokens. */
export const mutants: Readonly<Record<string, Mutant>> = {
  'no-acceptance': {
    edits: [{ file: 'src/raft/replica.ts', from: ' || this.holds.size > 0', to: '' }],
  },
  'no-move-leap': {
    edits: [{ file: fork, from: 'if (isMoving || isCopy)', to: 'if (isCopy)' }],
    opening: 'snapshots elsewhere',
  },
  'no-copy-leap': {
    edits: [{ file: fork, from: 'if (isMoving || isCopy)', to: 'if (isMoving)' }],
    opening: 'copies in place',
  },
  'no-period-after-copy': {
    edits: [{ file: fork, from: 'isCopy || awaitsPeriod', to: 'false' }],
    opening: 'copies in place',
  },
  'no-period-after-vote': {
    edits: [{ file: 'src/raft/election.ts', from: '? electedByCopy :', to: '? noPayload :' }],
    opening: 'copy and lagging node',
  },
  'no-period-after-restore': {
    edits: [{ file: 'src/recovery/restore.ts', from: 'if (!hasWaited)', to: 'if (false)' }],
    opening: 'lone restore',
  },
  'exit-1': { edits: [{ file: 'src/cli/exit-codes.ts', from: '"NOT_ACCEPTED"', to: '""' }] },
  'leap-not-stored': {
    edits: [
      {
        file: store,
        from: 'hasLostLeases = false) {',
        to: 'hasLostLeases = false) { this.stored ??= { lostToken: this.#identity.lostToken };',
      },
      { file: store, from: '...identity,\n\t\t\tfirst', to: '...identity, ...this.stored, first' },
    ],
    opening: 'abandoned move',
  },
  'mark-not-renewed': {
    edits: [{ file: 'src/recovery/folder-mark.ts', from: '#renew() {', to: '#renew() { return;' }],
    opening: 'changed files',
  },
  'mark-not-stored': {
    edits: [
      { file: 'src/recovery/member-file.ts', from: 'async () => mark', to: 'async () => ""' },
    ],
    opening: 'volume snapshots',
  },
  'no-clock-floor': {
    edits: [{ ...floor, to: 'this.lastToken' }],
    hasClockTokens: true,
    opening: 'start over',
  },
  'floor-once': {
    edits: [{ ...floor, to: 'Math.max(this.lastToken, (this.firstFloor ??= tokenFloor()))' }],
    hasClockTokens: true,
    opening: 'frozen original',
  },
};

/** Fills `folder` with a copy of the build that contains the mutant. */
export function buildMutant(
  { edits }: Mutant,
  { build, folder }: { readonly build: string; readonly folder: string },
): void {
  for (const name of ['bin', 'dist', 'package.json']) {
    fs.cpSync(join(build, name), join(folder, name), { recursive: true });
  }
  for (const name of ['node_modules', 'dashboard']) {
    fs.symlinkSync(resolve(build, name), join(folder, name));
  }
  for (const edit of edits) {
    changeBuild({ checkout: folder, source: edit.file }, (code) => applyEdit(code, edit));
  }
}
