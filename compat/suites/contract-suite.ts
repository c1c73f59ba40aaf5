import { readFileSync, writeFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { ServerProcess } from '../../test/harness/server-process.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { listCommands } from '../harness/command-listing.ts';
import { type LockObserver, openObserver } from '../harness/lock-observer.ts';
import { startRecordingProxy } from '../harness/recording-proxy.ts';
import { startTarget, targetKind } from '../harness/target.ts';
import { type ContractContext, contractOf } from './contract.ts';
import { runWithDoctor } from './doctor-check.ts';

/**
 * On a busy machine, a library with racing threads may connect twice. Its commands are then
 * recorded again.
 */
const racedTriesMax = 3;

export interface SuiteOptions {
  /** The file with the recorded commands. `COMPAT_RECORD=1` overwrites it. */
  readonly listing?: string;
  readonly serverArgs?: readonly string[];
}

/**
 * Tests a client with the shared contract, and compares the commands that it sends with a
 * recording.
 *
 * @param testUrl the `import.meta.url` of the test, whose folder contains the recording
 */
export function describeLockClient(
  client: LockClient,
  testUrl: string,
  { listing = 'commands.txt', serverArgs = [] }: SuiteOptions = {},
): void {
  describe(`${client.name} ${client.version}`, () => {
    let server: ServerProcess | undefined;
    let observer: LockObserver | undefined;

    beforeAll(async () => {
      server = await startTarget(serverArgs);
      observer = await openObserver(server);
    });

    afterAll(async () => {
      await observer?.close();
      await server?.stop();
    });

    function serving(): ServerProcess {
      if (server === undefined) {
        throw new Error('the server has not started');
      }
      return server;
    }

    function context(): ContractContext {
      if (observer === undefined) {
        throw new Error('the observer has not connected');
      }
      return { client, endpoint: serving(), observer };
    }

    test(`sends the commands in ${listing}`, async () => {
      const record = () => serving().whileServing(() => recordCommands(context()));
      const file = new URL(`./${listing}`, testUrl);
      let recorded = await record();
      if (process.env.COMPAT_RECORD === '1') {
        writeFileSync(file, recorded);
      }
      const known = readFileSync(file, 'utf8');
      const triesMax = client.hasRacingThreads === true ? racedTriesMax : 1;
      for (let tries = 1; tries < triesMax && recorded !== known; tries += 1) {
        recorded = await record();
      }
      expect(recorded).toBe(known);
    });

    for (const check of contractOf(client)) {
      test(check.name, async () => {
        await serving().whileServing(() => runWithDoctor(check, context()));
      });
    }

    // This test comes last, because the guard stays on.
    test.skipIf(targetKind !== 'fencepost')('fulfils the contract with the guard', async () => {
      expect(await observer?.call('CONFIG', 'SET', 'guard-locks', '*')).toBe('OK');
      for (const check of contractOf(client)) {
        await serving().whileServing(() => runWithDoctor(check, context()));
      }
    });
  });
}

/**
 * Records the commands that acquire, extend and release a lock. The script cache is empty, so the
 * client has to send its scripts.
 */
async function recordCommands({ client, endpoint, observer }: ContractContext): Promise<string> {
  await observer.flushScripts();
  const proxy = await startRecordingProxy(endpoint);
  try {
    const session = await client.open(proxy.endpoint);
    proxy.startPhase('acquire');
    const held = await session.tryAcquire('compat:record', 30_000);
    proxy.startPhase('acquire, refused');
    expect(await session.tryAcquire('compat:record', 30_000)).toBeUndefined();
    if (client.extendsAutomatically !== true && client.lacksExtension !== true) {
      proxy.startPhase('extend');
      expect(await held?.extend(60_000)).toBe(true);
    }
    proxy.startPhase('release');
    expect(await held?.release()).not.toBe(false);
    proxy.startPhase('acquire and release again');
    expect(await (await session.tryAcquire('compat:record', 30_000))?.release()).not.toBe(false);
    proxy.startPhase('close');
    await session.close();
    return listCommands(proxy.recorded(), { hasRacingThreads: client.hasRacingThreads === true });
  } finally {
    await proxy.close();
  }
}
