import type { Config } from '../../config/config.ts';
import { certificateAdvice, findCertificatePaths, tryCertificateFiles } from '../../server/tls.ts';
import { writeError } from '../exit-codes.ts';
import { certificateFile } from './certificates.ts';
import { type Draft, refusal } from './draft.ts';
import type { Member } from './members.ts';

/**
 * Performs the handshakes that the nodes and the `fencepost` command will perform with these files.
 * Nodes load a certificate without a restart, so no installer would notice a bad one.
 *
 * @throws FencepostError `BAD_OPTION` if a handshake fails
 */
export async function tryCertificates(
  draft: Draft,
  config: Config,
  members: readonly Member[],
): Promise<void> {
  const paths = findCertificatePaths(config);
  if (paths === undefined) return;
  const outside = paths.find((path) => !/^\/etc\/fencepost\/[^/]+$/.test(path));
  if (outside !== undefined) {
    return writeError(
      `warning: can't try the certificate, because ${outside} isn't in this folder`,
    );
  }
  const names = paths.map((path) => path.slice('/etc/'.length));
  if (config.text('tls-cluster') !== 'no' && members.length > 1) {
    await tryFiles(draft, names, 'other nodes');
  }
  // Clients may verify a certificate in another file with a CA that this folder doesn't have.
  const [cert, key = ''] = names;
  if (config.number('tls-port') !== 0 && cert === certificateFile) {
    await tryFiles(draft, [cert, key, 'ca.crt'], 'clients');
  }
}

async function tryFiles(
  draft: Draft,
  names: readonly string[],
  callers: 'other nodes' | 'clients',
): Promise<void> {
  const files = names.map((path) => ({ path, content: draft.read(path) }));
  // Clients have their own certificates, if they need any.
  const failure = await tryCertificateFiles(files, callers === 'clients' ? 'none' : 'required');
  if (failure === undefined) return;
  const result = `${callers} couldn't connect to a node with ${names.join(', ')}`;
  throw refusal(`${result}: the ${failure.text}; ${certificateAdvice}`);
}
