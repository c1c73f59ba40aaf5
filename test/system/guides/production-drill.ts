import { expect } from 'vitest';
import { blockWith, printedCommands } from '../../harness/manual.ts';
import type { Site } from '../../harness/site.ts';

/** Runs the guide's drill in a copy of the folder, on `machine`, and returns all its output. */
export async function rehearse(site: Site, machine = '1=10.0.0.9'): Promise<string> {
  const block = blockWith('../drill', 'backup').replace('1=10.0.0.9', machine);
  const commands = printedCommands(await site.asAdmin(`rm -rf ../drill\n${block}`));
  waiveLostMachines(site, '../drill');
  return await site.paste(`cd ../drill; { ${commands}\n} 2>&1`).catch(({ stdout }) => {
    throw new Error(stdout);
  });
}

export function waiveLostMachines(site: Site, folder = '.'): void {
  const file = `${folder}/restore-job/plan.json`;
  site.write(file, JSON.stringify({ ...JSON.parse(site.read(file)), lost: [] }));
}

/** Tries a drill on a member, and then completes one on a spare machine. */
export async function rehearseRestore(site: Site): Promise<void> {
  await expect(rehearse(site, '10.0.0.3')).rejects.toThrow(/is a member of .*stopped no node/s);
  site.addMachine(30);
  expect(await rehearse(site, '1=10.0.0.30')).toContain('this restore is a drill');
  const ask = 'cd ../drill; . ./cluster.env; fencepost call GET kept';
  expect(await site.paste(ask)).toContain('keeper');
  await site.loseMachine(30);
}
