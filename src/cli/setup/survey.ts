import { joinAddress } from '../../base/address.ts';
import { messageOf } from '../../base/errors.ts';
import { Connection } from '../../client/connection/connection.ts';
import { ClusterDownError, ReplyError } from '../../client/errors.ts';
import { type ClusterStatus, clusterStatusOf, readPairs } from '../../inspection/cluster-status.ts';
import { closeAfter } from '../choose-node.ts';
import { loginCommands } from '../send-command.ts';
import type { Member } from './members.ts';
import type { Target } from './target.ts';

/*
 * Asks the folder's nodes for their state. It ignores the variables, which may name another
 * cluster.
 */

export interface NodeReport {
  readonly kind: 'report';
  readonly member: Member;
  readonly status: ClusterStatus;
  readonly settings: ReadonlyMap<string, unknown>;
  readonly fingerprint: string | undefined;
  /** That of the program's archive; undefined if no installer has installed the program. */
  readonly checksum: string | undefined;
  /** The lines of ACL LIST; undefined if a partition has no leader. */
  readonly users: readonly string[] | undefined;
}

export interface NodeProblem {
  readonly kind: 'failed' | 'rejected' | 'no-cluster';
  readonly member: Member;
  readonly reason: string;
}

export type NodeView = NodeReport | NodeProblem;

class LoginError extends Error {}

export const surveyMs = 10_000;

export function survey(target: Target): Promise<readonly NodeView[]> {
  return Promise.all(
    target.members.map((member) =>
      withNode(target, { member, timeoutMs: surveyMs }, (connection) =>
        viewOf(member, connection),
      ).catch(
        (failure: unknown): NodeProblem => ({
          kind: failure instanceof LoginError ? 'rejected' : 'failed',
          member,
          reason: messageOf(failure),
        }),
      ),
    ),
  );
}

/** Runs commands with the first login that the node accepts. */
export async function withNode<Result>(
  { port, logins }: Target,
  { member, timeoutMs }: { readonly member: Member; readonly timeoutMs: number },
  use: (connection: Connection) => Promise<Result>,
): Promise<Result> {
  const tuning = { connectTimeout: 0, disableClientInfo: true };
  let rejection = '';
  for (const login of logins) {
    // A node that may not know a password yet closes the connection.
    const connection = new Connection(joinAddress(member.host, port), { tls: login.tls }, tuning);
    const timer = closeAfter(connection, timeoutMs);
    try {
      await connection.open();
      try {
        for (const words of loginCommands(login)) await connection.sendVerbatim(words, () => {});
      } catch (failure) {
        if (!(failure instanceof ReplyError)) throw failure;
        rejection ||= failure.message;
        continue;
      }
      return await use(connection);
    } finally {
      clearTimeout(timer);
      connection.close();
    }
  }
  throw new LoginError(`${rejection.replace(/\.$/, '')}. ${loginAdvice}`);
}

const loginAdvice =
  'Give the password that the cluster still has with --requirepass-file, or see ' +
  'docs/operate/users.md#after-losing-the-administrators-password';

async function viewOf(member: Member, connection: Connection): Promise<NodeView> {
  let status: ClusterStatus;
  try {
    status = clusterStatusOf(await connection.send(['FENCEPOST', 'STATUS']));
  } catch (failure) {
    if (!(failure instanceof ClusterDownError)) throw failure;
    return { kind: 'no-cluster', member, reason: failure.message };
  }
  if (status.node !== String(member.id)) throw new Error(`node ${status.node} is running there`);
  const settings = new Map(readPairs(await connection.send(['CONFIG', 'GET', '*'])));
  const info = String(await connection.send(['INFO']));
  const [, fingerprint] = /^tls_fingerprint:(\w+)/m.exec(info) ?? [];
  const [, checksum] = /^archive_sha256:(\w+)/m.exec(info) ?? [];
  const hasLeaders = status.partitions.every(({ leader }) => leader !== '0');
  const list = hasLeaders ? await connection.sendForBytes(['ACL', 'LIST']) : undefined;
  const users = Array.isArray(list)
    ? list.map((line: Buffer) => line.toString('latin1'))
    : undefined;
  return { kind: 'report', member, status, settings, fingerprint, checksum, users };
}
