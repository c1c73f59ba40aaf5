import { expect } from 'vitest';
import { lacks } from '../../test/harness/requirements.ts';
import {
  type ServerKind,
  type ServerOptions,
  type ServerProcess,
  serverKinds,
  startServer,
} from '../../test/harness/server-process.ts';

/*
 * The suite tests Fencepost by default. `COMPAT_TARGET=redis` runs the same checks with
 * redis-server: a check that also fails there is wrong.
 */

export const targetKind: ServerKind = readTargetKind();

/** Redis has no fencing tokens. */
export const targetHasTokens = targetKind === 'fencepost';

/** `COMPAT_GUARD=1` guards all keys, which must make no difference to a correct library. */
export const targetArgs =
  targetKind === 'fencepost' && process.env.COMPAT_GUARD === '1' ? ['--guard-locks', '*'] : [];

export async function startTarget(args: readonly string[] = []): Promise<ServerProcess> {
  return await startServer({ kind: targetKind, args: [...targetArgs, ...args] });
}

/** Returns the servers for tests that run with Redis as their control every time. */
export function targetAndControl(): readonly ServerKind[] {
  return targetKind === 'redis' || lacks('redis') ? [targetKind] : ['redis', targetKind];
}

/** Runs `use` with a new server, and checks its log with `expectNoHiddenErrors`. */
export async function withServer<Result>(
  options: ServerOptions,
  use: (server: ServerProcess) => Promise<Result>,
): Promise<Result> {
  const server = await startServer(options);
  try {
    return await use(server);
  } finally {
    await server.stop();
    expectNoHiddenErrors(server);
  }
}

/** Libraries hide some errors, such as those of a watchdog, but Fencepost logs them. */
export function expectNoHiddenErrors({ output }: ServerProcess): void {
  const lines = output.split('\n');
  expect.soft(lines.filter((line) => /Fencepost lacks|was rolled back/.test(line))).toEqual([]);
}

function readTargetKind(): ServerKind {
  const name = process.env.COMPAT_TARGET ?? 'fencepost';
  const kind = serverKinds.find((known) => known === name);
  if (kind === undefined) {
    throw new Error(`COMPAT_TARGET must be one of ${serverKinds.join(', ')}, not ${name}`);
  }
  return kind;
}
