import { databasesOf, describeMaster, findRole, type Info } from './redis-servers.ts';

/* Judges how much the statistics of a Redis server say about its clients. */

const daySeconds = 86_400;

/** Returns why the statistics of this server can't show that its clients can switch. */
export function findGap(info: Info): string | undefined {
  if (info.has('fencepost_version')) return 'this is Fencepost. Check your Redis server';
  const role = findRole(info);
  if (role === 'sentinel') return `this is a Sentinel. Check ${describeMaster(info)}`;
  if (role === 'replica') {
    const problem = "this is a replica, whose statistics lack its master's reads and scripts";
    return `${problem}. Check ${describeMaster(info)}`;
  }
  if (role === undefined || !info.has('uptime_in_seconds')) {
    return "INFO lacks the server's role or uptime, so its statistics may be partial";
  }
  return undefined;
}

/** Returns the reasons to expect that the statistics of these masters lack rare commands. */
export function caveatsOf(infos: readonly Info[]): readonly string[] {
  const uptime = Math.min(...infos.map((info) => Number(info.get('uptime_in_seconds'))));
  const caveats: readonly (readonly [boolean, string])[] = [
    [uptime < daySeconds, `Redis started only ${describeSeconds(uptime)} ago.`],
    [
      infos.some((info) => /^calls=[1-9]/.test(info.get('cmdstat_config|resetstat') ?? '')),
      'CONFIG RESETSTAT has reset the statistics. They lack the commands that ran only before it.',
    ],
    [
      infos.some((info) => Number(info.get('second_repl_offset')) > 0),
      'This master may have been a replica, which counts no reads of the earlier master.',
    ],
  ];
  return caveats.filter(([applies]) => applies).map(([, text]) => text);
}

/** Returns the limits of all statistics, and the data that a switch leaves behind. */
export function notesOf(infos: readonly Info[]): readonly string[] {
  const hasReplicas = infos.some((info) => Number(info.get('connected_slaves')) > 0);
  const lastingCount = infos
    .flatMap(databasesOf)
    .reduce((sum, { keys, expires }) => sum + keys - expires, 0);
  return [
    'The statistics begin at the last restart or reset of Redis, and may lack rare commands.',
    'They cover all clients and scripts, but not options, key sizes or run times.',
    ...(infos.length > 1 ? [`They are the sum of ${infos.length} masters of Redis Cluster.`] : []),
    ...(hasReplicas ? ['They lack the commands that clients send to replicas.'] : []),
    `A switch copies no data. Keys without an expiry: ${lastingCount}; see fencepost import.`,
  ];
}

function describeSeconds(seconds: number): string {
  return seconds < 120 ? `${seconds} s` : `${Math.floor(seconds / 60)} min`;
}
