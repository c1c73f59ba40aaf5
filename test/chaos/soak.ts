import { readdirSync } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { Connection, NoReply, type ServerAddress } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { measureMemory } from '../harness/memory.ts';
import { releaseScript } from '../harness/request.ts';
import { median } from '../harness/statistics.ts';
import { table } from '../harness/text-table.ts';
import type { Cluster, ClusterNode } from './cluster.ts';

/*
 * Checks whether the resource use of a cluster keeps growing under mixed load. Each node is sampled
 * at regular intervals, and the first third of the samples is discarded as warm-up. A resource is
 * flat if it then grows by less than 5 % of its median plus a fixed amount. This amount covers
 * temporary use: the log that a node keeps in memory until the next checkpoint, and two segments on
 * disk. It doesn't depend on the length of the run, so longer runs detect slower leaks.
 *
 * The peak of the resident memory must also stay below the bound in docs/operate/sizing.md. A
 * trickle of single requests runs all the time, and the mixed load pauses regularly: its large
 * values cause frequent checkpoints, which would hide the memory that small log entries keep.
 */

/** The resource use of one node at one point in time. */
export interface Sample {
  readonly atMs: number;
  readonly residentMb: number;
  readonly peakMb: number;
  /** Heap and buffers, with their garbage: a forced collection would lower the peak. */
  readonly heapMb: number;
  readonly openFiles: number;
  readonly diskMb: number;
}

interface Resource {
  readonly name: string;
  readonly of: (sample: Sample) => number;
  /** Growth of up to this amount is ignored. */
  readonly harmless: number;
}

const resources: readonly Resource[] = [
  { name: 'heap MB', of: ({ heapMb }) => heapMb, harmless: 50 },
  { name: 'resident MB', of: ({ residentMb }) => residentMb, harmless: 80 },
  { name: 'open files', of: ({ openFiles }) => openFiles, harmless: 10 },
  { name: 'disk MB', of: ({ diskMb }) => diskMb, harmless: 130 },
];
/** The bound for a node with little data. */
export const residentMbMax = 250;
const harmlessShare = 0.05;
const warmupShare = 1 / 3;
const sampleCount = 60;
const sampleSecondsMin = 5;

const clientsPerNode = 4;
const errandsPerConnection = 100;
const pauseMs = 10;
/** The mixed load pauses for this long, and then runs for as long. */
const phaseMsMax = 180_000;
const replyMsMax = 30_000;
const connectMsMax = 2_000;

/** Returns requests that a client sends in one write. `id` is unique; `turn` repeats. */
type RequestBatch = (id: string, turn: number) => readonly (readonly string[])[];

const errands: readonly RequestBatch[] = [
  (id) => [
    ['SET', id, id, 'NX', 'PX', '5000'],
    ['EVAL', releaseScript, '1', id, id],
  ],
  // This lease is never released, so it expires.
  (id) => [['KLOCK', id, id, '2000']],
  (id) => [['WATCH', id], ['MULTI'], ['SET', id, id, 'PX', '500'], ['GET', id], ['EXEC']],
  (id, turn) => [['EVAL', `return redis.call('GET', KEYS[1]) -- ${turn}`, '1', id]],
  // Together, all clients write up to about 2 MB per second.
  (id, turn) => [
    ['SET', id, 'x'.repeat(turn < 16 ? 100_000 : 1_000), 'PX', '1000'],
    ['GET', id],
  ],
  (id) => [
    ['SUBSCRIBE', id],
    ['UNSUBSCRIBE', id],
  ],
  (id) => [['PUBLISH', newsChannel, id]],
  () => [['SCAN', '0', 'COUNT', '100'], ['INFO'], ['CLIENT', 'LIST']],
];
const newsChannel = 'news';

/** Each renewal is a log entry of its own, and shares Node's buffer pool with a large reply. */
const trickle: readonly RequestBatch[] = [
  () => [['PEXPIRE', 'leader', '600000']],
  () => [['GET', 'config']],
];
const trickleKeys = [
  ['SET', 'leader', 'me', 'PX', '600000'],
  ['SET', 'config', 'x'.repeat(3_000)],
];

export interface SoakResult {
  readonly samples: ReadonlyMap<number, readonly Sample[]>;
  readonly requests: number;
  /** Number of error replies, by error code. */
  readonly errors: ReadonlyMap<string, number>;
}

/** Puts load on all nodes for the given time, and samples their resource use. */
export async function soak(
  cluster: Cluster,
  minutes: number,
  tell: (line: string) => void,
): Promise<SoakResult> {
  const startedAtMs = monotonicMs();
  const endsAtMs = startedAtMs + minutes * 60_000;
  const isOver = (): boolean => monotonicMs() >= endsAtMs;
  const load = new MixedLoad(isOver);
  const phaseMs = Math.min(phaseMsMax, (minutes * 60_000) / 6);
  const isMixed = (): boolean => Math.floor((monotonicMs() - startedAtMs) / phaseMs) % 2 === 1;
  for (const place of cluster.places) await load.prepare(place);
  const clients = cluster.places.flatMap((place) => [
    load.run(place, 'trickle', () => trickle),
    ...Array.from({ length: clientsPerNode }, (_, number) =>
      load.run(place, `${place.nodeId}.${number}`, () => (isMixed() ? errands : [])),
    ),
  ]);
  const subscribers = await Promise.all(
    cluster.places.map((place) => Connection.tryOpen(place, connectMsMax)),
  );
  for (const subscriber of subscribers) await subscriber?.send('SUBSCRIBE', newsChannel);
  const samples = new Map<number, Sample[]>(cluster.nodeIds.map((nodeId) => [nodeId, []]));
  const intervalMs = Math.max(sampleSecondsMin, (minutes * 60) / sampleCount) * 1_000;
  while (!isOver()) {
    await elapse(intervalMs);
    for (const [nodeId, ofNode] of samples) {
      const sample = await takeSample(cluster.getNode(nodeId), monotonicMs() - startedAtMs);
      ofNode.push(sample);
      tell(`${(sample.atMs / 60_000).toFixed(1)} min  node ${nodeId}  ${describe(sample)}`);
    }
  }
  await Promise.all(clients);
  for (const subscriber of subscribers) subscriber?.close();
  return { samples, requests: load.requests, errors: load.errors };
}

/** Returns one sentence for each resource that is not flat, or exceeds its bound. */
export function findGrowth(nodeId: number, samples: readonly Sample[]): readonly string[] {
  const grown = resources.flatMap((resource) => {
    const { level, growth, growthMax } = trendOf(resource, samples);
    if (growth <= growthMax) return [];
    const how = `${growth.toFixed(0)} at a level of ${level.toFixed(0)}`;
    return [`node ${nodeId}: ${resource.name} grew by ${how}; ${growthMax.toFixed(0)} is harmless`];
  });
  const peakMb = Math.max(...samples.map((sample) => sample.peakMb));
  if (peakMb <= residentMbMax) return grown;
  const excess = `resident MB reached ${peakMb.toFixed(0)}; the bound is ${residentMbMax}`;
  return [...grown, `node ${nodeId}: ${excess}`];
}

export function describeSoak({ samples, requests, errors }: SoakResult): string {
  const header = ['node', 'resource', 'median', 'trend', 'harmless'];
  const rows = [...samples].flatMap(([nodeId, ofNode]) =>
    resources.map((resource) => {
      const { level, growth, growthMax } = trendOf(resource, ofNode);
      const numbers = [level, growth, growthMax].map((value) => value.toFixed(1));
      return [String(nodeId), resource.name, ...numbers];
    }),
  );
  const refused = [...errors].map(([code, count]) => `${count} ${code}`).join(', ');
  return `${table([header, ...rows])}\n\n${requests} requests; error replies: ${refused || 'none'}`;
}

/** Returns the median after the warm-up, and the growth since then. */
function trendOf(
  { of, harmless }: Resource,
  samples: readonly Sample[],
): { readonly level: number; readonly growth: number; readonly growthMax: number } {
  const settled = samples.slice(Math.floor(samples.length * warmupShare));
  const level = median(settled.map(of));
  const spanMs = (settled.at(-1)?.atMs ?? 0) - (settled[0]?.atMs ?? 0);
  const growthMax = harmless + harmlessShare * level;
  return { level, growth: slopeOf(settled, of) * spanMs, growthMax };
}

/**
 * Returns the median of the slopes between all pairs of samples (Theil–Sen estimator). It is robust
 * against outliers.
 */
function slopeOf(samples: readonly Sample[], of: (sample: Sample) => number): number {
  const slopes = samples.flatMap((later, at) =>
    samples.slice(0, at).map((earlier) => (of(later) - of(earlier)) / (later.atMs - earlier.atMs)),
  );
  return slopes.length === 0 ? 0 : median(slopes);
}

function describe({ residentMb, peakMb, heapMb, openFiles, diskMb }: Sample): string {
  return (
    `resident ${residentMb.toFixed(0)} MB, peak ${peakMb.toFixed(0)} MB, ` +
    `heap ${heapMb.toFixed(1)} MB, ` +
    `${openFiles} open files, disk ${diskMb.toFixed(0)} MB`
  );
}

async function takeSample({ process, volume }: ClusterNode, atMs: number): Promise<Sample> {
  if (process?.isRunning !== true) throw new Error(`a node exited:\n${process?.output ?? ''}`);
  const { rss, rssMax, heapUsed, external } = await measureMemory(process.child, 'keep');
  return {
    atMs,
    residentMb: rss / megabyte,
    peakMb: rssMax / megabyte,
    heapMb: (heapUsed + external) / megabyte,
    openFiles: readdirSync(`/proc/${process.pid}/fd`).length,
    diskMb: (await bytesIn(volume.folder)) / megabyte,
  };
}

const megabyte = 1_000_000;
const blockBytes = 512;

async function bytesIn(folder: string): Promise<number> {
  let bytes = 0;
  for (const name of await readdir(folder, { recursive: true })) {
    // The file may have been deleted in the meantime. It then uses no space.
    const found = await stat(join(folder, name)).catch(() => undefined);
    bytes += (found?.blocks ?? 0) * blockBytes;
  }
  return bytes;
}

/** Clients that send a mix of commands and reconnect regularly. */
class MixedLoad {
  readonly errors = new Map<string, number>();
  requests = 0;
  readonly #isOver: () => boolean;

  constructor(isOver: () => boolean) {
    this.#isOver = isOver;
  }

  async prepare(place: ServerAddress): Promise<void> {
    const connection = await Connection.tryOpen(place, replyMsMax);
    if (connection === undefined) throw new Error('a node accepts no connection');
    await this.#do(connection, trickleKeys);
    connection.close();
  }

  /** @param current returns the requests that the client takes turns with; none in a pause */
  async run(
    place: ServerAddress,
    name: string,
    current: () => readonly RequestBatch[],
  ): Promise<void> {
    for (let count = 0; !this.#isOver(); count += 1) {
      const connection = await Connection.tryOpen(place, connectMsMax);
      if (connection === undefined) continue;
      try {
        for (let turn = 0; turn < errandsPerConnection && !this.#isOver(); turn += 1) {
          const batches = current();
          const errand = batches[turn % batches.length];
          if (errand !== undefined)
            await this.#do(connection, errand(`${name}.${count}.${turn}`, turn));
          await elapse(pauseMs);
        }
      } catch (failure) {
        if (!(failure instanceof NoReply)) throw failure;
        this.#noteError(failure.message);
      } finally {
        connection.close();
      }
    }
  }

  async #do(connection: Connection, requests: readonly (readonly string[])[]): Promise<void> {
    this.requests += requests.length;
    const late = setTimeout(() => connection.close(), replyMsMax);
    const replies = await connection.sendAll(requests);
    clearTimeout(late);
    for (const reply of replies) {
      if (reply instanceof Error) this.#noteError(reply.message.split(' ')[0] ?? '');
    }
  }

  #noteError(code: string): void {
    this.errors.set(code, (this.errors.get(code) ?? 0) + 1);
  }
}
