import { messageOf } from '../../base/errors.ts';
import { decodeText } from '../../base/lossless-text.ts';
import type { Connection } from '../../client/connection/connection.ts';
import { quoted } from '../../client/errors.ts';
import type { Change } from './differences.ts';
import { surveyMs, withNode } from './survey.ts';
import type { Target } from './target.ts';

/**
 * Returns a line for each client that has logged in with a password that the changes remove. A node
 * that can't answer gets a line too, but must not delay the removal of a leaked password for long.
 */
export async function clientsLosingPassword(
  target: Target,
  changes: readonly Change[],
): Promise<readonly string[]> {
  const removing = changes.filter(({ removedHashes = [] }) => removedHashes.length > 0);
  if (removing.length === 0) return [];
  const lines = target.members.map((member) =>
    withNode(target, { member, timeoutMs: surveyMs }, (connection) => list(connection, removing))
      .catch((failure: unknown) => [
        `can't list the clients of old passwords: ${messageOf(failure)}`,
      ])
      .then((found) => found.map((line) => `node ${member.id}: ${line}`)),
  );
  return (await Promise.all(lines)).flat();
}

async function list(connection: Connection, changes: readonly Change[]): Promise<string[]> {
  const ownId = String(await connection.send(['CLIENT', 'ID']));
  const lines: string[] = [];
  for (const { subject, removedHashes = [] } of changes) {
    for (const hash of removedHashes) {
      const reply = await connection.sendForBytes(['CLIENT', 'LIST', 'PASSWORD-HASH', hash]);
      for (const client of decodeText(Buffer.isBuffer(reply) ? reply : '').split('\n')) {
        const field = (name: string): string =>
          client
            .split(' ')
            .find((each) => each.startsWith(`${name}=`))
            ?.slice(name.length + 1) ?? '';
        if (field('id') === '' || field('id') === ownId || field('user') !== subject) continue;
        const name = field('name') && ` (${field('name')})`;
        lines.push(`${field('addr')}${name} still uses an old password of user ${quoted(subject)}`);
      }
    }
  }
  return lines;
}
