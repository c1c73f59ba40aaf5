import { join } from 'node:path';
import type { ServerProcess } from '../harness/server-process.ts';
import { median } from '../harness/statistics.ts';
import {
  type Contender,
  type Measurement,
  measureScenario,
  pairContender,
  type Row,
  type Scenario,
} from './contender.ts';
import type { LoadClient } from './load-client.ts';
import type { BenchOptions } from './options.ts';
import type { Dialect } from './requests.ts';
import { loadScripts, startTarget, type TargetKind } from './target.ts';

/** The baseline for all ratios. */
export const referenceName = 'Redis, appendfsync always';

/** Measures all scenarios. Each round measures every contender once, in rotating order. */
export async function measureThroughput(
  options: BenchOptions,
  place: { readonly folder: string; readonly hasRedis: boolean },
  client: LoadClient,
  progress: (line: string) => void,
): Promise<readonly Row[]> {
  const { contenders, servers } = await startContenders(place);
  const rows: Row[] = [];
  for (const scenario of scenariosOf(options)) {
    progress(`${scenario.name}: ${options.rounds} rounds of ${contenders.length} contenders`);
    rows.push(...(await measureScenario(scenario, contenders, options, client)));
  }
  for (const server of servers) await server.end('SIGTERM');
  return rows;
}

/**
 * Returns the median ratio of a contender to the baseline. Each ratio compares results from the
 * same round, because other load on the machine then affects both.
 */
export function ratioOf(
  rows: readonly Row[],
  row: Row,
  numberOf: (measurement: Measurement) => number,
  referenceContender = referenceName,
): number | undefined {
  const reference = rows.find(
    ({ scenario, contender }) => scenario === row.scenario && contender === referenceContender,
  );
  if (reference === undefined) return undefined;
  const ratios = row.rounds.flatMap((measurement, round) => {
    const other = reference.rounds[round];
    return other === undefined ? [] : [numberOf(measurement) / numberOf(other)];
  });
  return median(ratios);
}

export function scenariosOf({ connections }: BenchOptions): readonly Scenario[] {
  return connections.map((count) => ({
    name: `${count} connection${count === 1 ? '' : 's'}`,
    connections: count,
  }));
}

async function startContenders({
  folder,
  hasRedis,
}: {
  readonly folder: string;
  readonly hasRedis: boolean;
}): Promise<{
  readonly contenders: readonly Contender[];
  readonly servers: readonly ServerProcess[];
}> {
  const contenders: Contender[] = [];
  const servers: ServerProcess[] = [];
  const start = async (kind: TargetKind, dialects: Readonly<Record<string, Dialect>>) => {
    const server = await startTarget({ kind, folder: join(folder, kind) });
    servers.push(server);
    await loadScripts(server);
    for (const [name, dialect] of Object.entries(dialects)) {
      contenders.push(pairContender(name, [server], { dialect, findPorts: () => [server.port] }));
    }
  };
  await start('fencepost', {
    'Fencepost, SET + script': 'set',
    'Fencepost, SET + custom script': 'custom',
    'Fencepost, KLOCK + KUNLOCK': 'klock',
    'Fencepost, KLOCK + KUNLOCK, EPHEMERAL': 'ephemeral',
  });
  if (hasRedis) {
    await start('redis-always', { [referenceName]: 'set' });
    await start('redis-memory', { 'Redis, memory only': 'set' });
  }
  return { contenders, servers };
}
