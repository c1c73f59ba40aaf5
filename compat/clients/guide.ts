import { readFileSync } from 'node:fs';
import { onTestFinished } from 'vitest';
import { reservePorts } from '../../test/harness/free-port.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { Access } from './access.ts';

/** Returns the code blocks in one language of a README or a guide. */
export function blocksOf(path: string, language: string): readonly string[] {
  const pattern = new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, 'gms');
  return [...readFileSync(path, 'utf8').matchAll(pattern)].map(([, code = '']) => code);
}

/** Starts the three nodes with TLS to which the guides connect, until the end of the test. */
export async function startGuideCluster(args: readonly string[] = []) {
  const [access, tlsPorts] = [new Access(), new Map<number, number>()];
  const group = await NodeGroup.choose({
    partitionCount: 1,
    args: [...access.args, ...args],
    flagsOf: (port) => ['--tls-port', `${tlsPorts.get(port)}`],
  });
  onTestFinished(async () => {
    await group.stop();
    access.authority.remove();
  });
  for (const id of group.ids) tlsPorts.set(group.sparePortOf(id), await reservePorts(1));
  await group.startAll();
  await group.leaders();
  const addressOf = (id: number) => `127.0.0.1:${tlsPorts.get(group.sparePortOf(id))}`;
  return {
    group,
    /** The files that a guide's code reads, by name. */
    files: {
      'ca.crt': readFileSync(access.login.ca, 'utf8'),
      'app.password': `${access.login.password}\n`,
    },
    /** Replaces the guides' addresses with those of these nodes. */
    withAddresses: (code: string): string =>
      code.replace(/10\.0\.0\.(\d):7379/g, (_, id) => addressOf(Number(id))),
  };
}
