import type { ByteString } from '../../base/byte-string.ts';
import { assert } from '../../base/errors.ts';
import { type FindingGroup, findingFieldList } from '../../base/finding-fields.ts';
import { limits } from '../../base/limits.ts';
import { type Command, NO_KEYS, wrongArity } from '../../commands/command.ts';
import type { KeyContext } from '../../commands/context.ts';
import { array, bulk, integer, map, OK, type Reply } from '../../resp/reply.ts';
import { decodeReport } from './connection-report.ts';
import type { Doctor } from './doctor.ts';
import { isSerious, patternOf } from './finding.ts';
import { type Group, mergeGroups } from './groups.ts';
import { remedyOf } from './wording.ts';

/** The findings of one partition. Its leader returns them as JSON, which clients never see. */
interface Part {
  readonly sinceMs: number;
  readonly omittedCount: number;
  readonly groups: readonly Group[];
}

/** `KDOCTOR`. A node adds arguments to report on connections; see `connection-report.ts`. */
export const createKdoctor = (
  findDoctor: (context: KeyContext) => Doctor | undefined,
): Command => ({
  name: 'kdoctor',
  arity: -1,
  flags: ['readonly', 'noscript', 'no_multi'],
  keys: NO_KEYS,
  tips: ['nondeterministic_output'],
  group: 'lease',
  since: 'fencepost 0.3.0',
  summary:
    'Returns the locking bugs that the doctor has found, limited to keys that the user can ' +
    'read.',
  complexity: 'O(N), where N is the number of groups of findings',
  arguments: [],
  runs: 'every',
  execute(context, [, ...report]) {
    const { caller, meter, keyspace } = context;
    const doctor = findDoctor(context);
    assert(doctor !== undefined, 'a command that scripts cannot call runs in a partition');
    if (report.length > 0) {
      if (caller.peerAddress !== '') return wrongArity('kdoctor');
      doctor.stuck.noteReport(decodeReport(report), keyspace.nowMs);
      return OK;
    }
    const { permissions } = caller.account;
    const mayRead = (key: ByteString): boolean => permissions?.allowsReading(key, meter) !== false;
    const omittedCount = mayRead('*') ? doctor.groups.omittedCount : 0;
    const groups = [...doctor.groups.list(mayRead), ...doctor.stuck.list(keyspace, mayRead)];
    return bulk(JSON.stringify({ sinceMs: doctor.sinceMs, omittedCount, groups } satisfies Part));
  },
  merge(replies) {
    const parts = replies.flatMap((reply): Part[] =>
      reply.kind === 'bulk' ? [JSON.parse(reply.value)] : [],
    );
    const groups = mergeGroups(parts.flatMap((part) => part.groups));
    const omitted = [
      ...parts.map(({ omittedCount }) => omittedCount),
      ...groups.slice(limits.findingGroupCountMax).map(({ count }) => count),
    ];
    return map({
      'since-ms': integer(Math.max(...parts.map(({ sinceMs }) => sinceMs))),
      omitted: integer(omitted.reduce((sum, count) => sum + count, 0)),
      findings: array(groups.slice(0, limits.findingGroupCountMax).map(describeGroup)),
    });
  },
});

/** Returns the map that describes a group in a reply. */
export function describeGroup(group: Group): Reply {
  const shown = shownFieldsOf(group);
  const entries = findingFieldList.map(([name]) => {
    const value = shown[name];
    const dashed = name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
    return [dashed, typeof value === 'string' ? bulk(value) : integer(Number(value))];
  });
  return map(Object.fromEntries(entries));
}

function shownFieldsOf(group: Group): FindingGroup {
  const { worst } = group;
  return {
    ...worst,
    pattern: patternOf(worst.key),
    clientName: group.hasNames ? patternOf(worst.client.name) : worst.client.name,
    clientHost: group.hasHosts ? '*' : worst.client.host,
    clientUser: worst.client.user,
    count: group.count,
    overlaps: group.overlapCount,
    guarded: group.guardedCount,
    serious: isSerious(worst),
    firstMs: group.firstMs,
    lastMs: group.lastMs,
    timeMs: worst.atMs,
    worstMs: worst.lateMs,
    remedy: remedyOf(worst),
  };
}
