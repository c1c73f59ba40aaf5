import type { ChildProcess } from 'node:child_process';

/** Memory in use, in bytes. */
export interface MemoryUse {
  readonly rss: number;
  /** The highest `rss` since the start. */
  readonly rssMax: number;
  readonly heapUsed: number;
  readonly external: number;
}

/**
 * Returns environment variables that let `measureMemory` query a process, which also needs a
 * message channel.
 */
export function probeEnvironment(): Readonly<Record<string, string>> {
  return { NODE_OPTIONS: `--import ${new URL('memory-probe.ts', import.meta.url).href}` };
}

/** The cast is safe: `memory-probe.ts` sends exactly this type. */
export async function measureMemory(
  child: ChildProcess,
  garbage: 'collect' | 'keep' = 'collect',
): Promise<MemoryUse> {
  return await new Promise((resolve) => {
    child.once('message', (message) => resolve(message as unknown as MemoryUse));
    child.send(garbage);
  });
}
