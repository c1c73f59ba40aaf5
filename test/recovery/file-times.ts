import fs from 'node:fs';
import path from 'node:path';
import { temporaryFolder } from '../store/temporary-folder.ts';

/** The times of files advance only with the ticks of the kernel's clock. */
export async function untilFileTimesAdvance(): Promise<void> {
  const probe = temporaryFolder();
  const touch = (): number => {
    fs.writeFileSync(probe, 'x');
    return fs.statSync(probe).mtimeMs;
  };
  for (const first = touch(); touch() === first;);
}

/**
 * Imitates a snapshot of a data folder's volume, and returns a function that rolls the folder back.
 * A hard link keeps the mark's time of creation, as a snapshot does.
 */
export function takeSnapshot(folder: string): () => void {
  const snapshot = temporaryFolder();
  fs.cpSync(folder, snapshot, { recursive: true });
  fs.rmSync(path.join(snapshot, 'original'));
  fs.linkSync(path.join(folder, 'original'), path.join(snapshot, 'original'));
  return () => {
    fs.rmSync(folder, { recursive: true });
    fs.renameSync(snapshot, folder);
  };
}
