import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { assertNever } from '../../src/base/errors.ts';
import type * as Library from '../../src/index.ts';
import { Connection } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { keyCount } from './target.ts';
import type { Sample } from './target-results.ts';

/*
 * One application of `--client`. It loads only its own lock library, so that the CPU time and the
 * memory of the process are those of that library. Each message is a load, and the reply is its
 * sample. An error ends the process.
 */

export interface ApplicationOptions {
  /** `sockets` sends `KLOCK … WAIT` and `KUNLOCK` on one connection for each caller. */
  readonly library: 'FencepostClient' | 'node-redlock' | 'sockets';
  /** The checkout whose build and packages the application loads. */
  readonly build: string;
  readonly ports: readonly number[];
  readonly ttlMs: number;
  /** The authority's certificate, if the ports use TLS. */
  readonly caFile?: string;
}

export type ApplicationLoad =
  /** Each caller acquires a lock, releases it at once, and repeats that for `ms`. */
  | { readonly kind: 'loop'; readonly callers: number; readonly locks: number; readonly ms: number }
  /** All jobs start at once, and each holds its lock for `ms`. */
  | { readonly kind: 'jobs'; readonly callers: number; readonly locks: number; readonly ms: number }
  /** Holds all locks for longer than their time to live. */
  | { readonly kind: 'hold'; readonly locks: number };

/** Runs `work` under a lock. Rejects if the lock is refused or lost. */
type Using = (caller: number, name: string, work: () => Promise<void>) => Promise<void>;

/** The package's exports leave out its types. */
interface Redlock {
  using(names: string[], ms: number, work: (signal: AbortSignal) => Promise<void>): Promise<void>;
}

const host = '127.0.0.1';
const waitMs = 60_000;
/** node-redlock's default. */
const retryDelayMs = 200;

const options: ApplicationOptions = JSON.parse(process.argv[2] ?? '');
const require = createRequire(`${options.build}/`);
const using = openLibrary();
/** Measured while all locks of the load `hold` are held. */
let liveMib: number | undefined;
const doNothing = async (): Promise<void> => {};

process.on('message', (load: ApplicationLoad) => {
  // An unhandled rejection ends the process, and the parent reports its output.
  void measure(load).then((sample) => process.send?.(sample));
});
process.on('disconnect', () => process.exit(0));

async function measure(load: ApplicationLoad): Promise<Sample> {
  // An application has usually connected before its load arrives.
  await using(0, nameOf(0), doNothing);
  const cpuAtStart = process.cpuUsage();
  const startedAtMs = performance.now();
  const count = await run(load);
  const elapsedMs = performance.now() - startedAtMs;
  const { user, system } = process.cpuUsage(cpuAtStart);
  return {
    perSecond: (count * 1_000) / elapsedMs,
    cpuMicros: (user + system) / count,
    elapsedMs,
    ...(liveMib !== undefined && { liveMib }),
  };
}

/** Returns the number of acquisitions. */
async function run(load: ApplicationLoad): Promise<number> {
  switch (load.kind) {
    case 'loop': {
      const untilMs = performance.now() + load.ms;
      let count = 0;
      await runCallers(load.callers, async (caller) => {
        do {
          await using(caller, nameOf(caller % load.locks), doNothing);
          count += 1;
        } while (performance.now() < untilMs);
      });
      return count;
    }
    case 'jobs':
      await runCallers(load.callers, (caller) =>
        using(caller, nameOf(caller % load.locks), () => elapse(load.ms)),
      );
      return load.callers;
    case 'hold':
      await hold(load.locks);
      return load.locks;
    default:
      return assertNever(load);
  }
}

/** A lock that still exists one time to live after the last grant must have been extended. */
async function hold(lockCount: number): Promise<void> {
  const baseMib = measureLiveMib();
  let heldCount = 0;
  let release = (): void => {};
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  await runCallers(lockCount, (caller) =>
    using(caller, nameOf(caller), async () => {
      heldCount += 1;
      if (heldCount < lockCount) return await released;
      await elapse(options.ttlMs * 1.05);
      const keptCount = await keyCount({ host, port: options.ports[0] ?? 0 });
      if (keptCount !== lockCount) throw new Error(`${keptCount} of ${lockCount} locks exist`);
      liveMib = measureLiveMib() - baseMib;
      release();
    }),
  );
}

function measureLiveMib(): number {
  if (globalThis.gc === undefined) throw new Error('the application needs --expose-gc');
  globalThis.gc();
  const { heapUsed, external } = process.memoryUsage();
  return (heapUsed + external) / 2 ** 20;
}

async function runCallers(count: number, call: (caller: number) => Promise<void>): Promise<void> {
  await Promise.all(Array.from({ length: count }, (_, caller) => call(caller)));
}

function nameOf(lock: number): string {
  return `bench:${process.pid}:${lock}`;
}

function openLibrary(): Using {
  const { library, caFile } = options;
  const secure = caFile === undefined ? {} : { tls: { ca: readFileSync(caFile) } };
  switch (library) {
    case 'FencepostClient':
      return openClient(secure);
    case 'node-redlock':
      return openRedlock(secure);
    case 'sockets':
      return openSockets();
    default:
      return assertNever(library);
  }
}

function openClient(secure: Library.ClientOptions): Using {
  const { ports, ttlMs } = options;
  const { FencepostClient }: typeof Library = require('fencepost/client');
  const client = new FencepostClient({ nodes: ports.map((port) => `${host}:${port}`), ...secure });
  return (_, name, work) => client.using(name, { ttlMs, waitMs }, work);
}

function openRedlock(secure: object): Using {
  const { ports, ttlMs } = options;
  const { Redis } = require('ioredis');
  const connections = ports.map((port) => new Redis({ host, port, ...secure }));
  const redlock: Redlock = new (require('redlock').default)(connections, {
    retryCount: waitMs / retryDelayMs,
    // Extends as often as our client. The default leaves only 500 ms for thousands of extensions.
    automaticExtensionThreshold: Math.round((ttlMs * 2) / 3),
  });
  return (_, name, work) =>
    redlock.using([name], ttlMs, async (signal) => {
      await work();
      if (signal.aborted) throw new Error(`node-redlock has lost the lock ${name}`);
    });
}

function openSockets(): Using {
  const { ports, ttlMs } = options;
  const connections: Connection[] = [];
  let count = 0;
  return async (caller, name, work) => {
    const connection = connections[caller] ?? (await Connection.open(ports[0] ?? 0));
    connections[caller] = connection;
    count += 1;
    const owner = `owner-${count}`;
    const token = await connection.send('KLOCK', name, owner, `${ttlMs}`, 'WAIT', `${waitMs}`);
    if (typeof token !== 'number') throw new Error(`KLOCK replied ${token}`);
    await work();
    const reply = await connection.send('KUNLOCK', name, owner);
    if (reply !== 1) throw new Error(`KUNLOCK replied ${reply}`);
  };
}
