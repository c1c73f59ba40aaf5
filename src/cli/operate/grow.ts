import fs from 'node:fs';
import { pino } from 'pino';
import { FencepostError } from '../../base/errors.ts';
import { clusterSettings } from '../../config/config.ts';
import { refuseMisspeltSettings } from '../../config/misspelt-variables.ts';
import { grow } from '../../recovery/grow.ts';
import { openCertificates, peerTls } from '../../server/tls.ts';
import { folders } from '../../store/recover.ts';
import { ownSettings, type Texts } from '../connection-options.ts';
import type { Output } from '../output.ts';

/** `fencepost grow`: makes a stopped single node the first node of a cluster. */
export async function growNode(flags: Texts, output: Output): Promise<void> {
  refuseMisspeltSettings(process.env);
  const config = ownSettings(flags);
  const certificates = openCertificates(config, pino({ enabled: false }));
  // They don't have to be reloaded.
  certificates?.stop();
  const tls = peerTls(config, certificates);
  const cluster = clusterSettings(config, (file) => fs.readFileSync(file), tls);
  const { nodeId } = cluster;
  // Several grown folders would be separate clusters that grant the same locks.
  if (nodeId > 1) {
    const reason = 'only node 1 keeps its data, and the others copy it';
    throw new FencepostError('BAD_OPTION', `the settings are those of node ${nodeId}: ${reason}`);
  }
  const folder = config.text('dir');
  checkOwner(folder);
  const hasChanged = await grow(folder, cluster);
  const result = hasChanged
    ? `${folder} now belongs to node 1 of a cluster, with all its locks, users and tokens.\n` +
      'Start it with --node-id 1 and the same settings as the other nodes.'
    : `${folder} already belongs to a node of this cluster`;
  const warning = config.text('cluster-enabled') === 'no' ? undefined : modeWarning;
  output.print({ data: folder, hasChanged, warning }, warning ? `${result}\n${warning}` : result);
}

const modeWarning =
  'Clients will now see a Redis Cluster. A program that detects this, such as JuiceFS, may no\n' +
  'longer find its keys. To prevent that, start all nodes with --cluster-enabled no.';

/** The server couldn't open the files that root creates in its folder. */
function checkOwner(folder: string): void {
  const owner = fs.statSync(folders.identity(folder), { throwIfNoEntry: false })?.uid ?? 0;
  if (process.getuid?.() !== 0 || owner === 0) return;
  const program = '"$(command -v fencepost)"';
  const advice = `run this command as that user, for example with sudo -u '#${owner}' ${program}`;
  throw new FencepostError('BAD_OPTION', `${folder} belongs to user ${owner}: ${advice}`);
}
