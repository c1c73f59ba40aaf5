import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { Connection, type PlainReply } from '../../test/harness/connection.ts';
import { releaseScript } from '../../test/harness/request.ts';
import type { HeldLock, LockClient } from '../adapters/lock-client.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';
import { handshakeOf, type Request } from './handshake.ts';

/*
 * Sends the recorded commands of the libraries for .NET, without .NET. The recordings contain only
 * the hash of a script, so the usual release script stands in for it.
 */

describeFirstBurst(recordedClient('DistributedLockRedis', scriptReleases));
describeFirstBurst(recordedClient('RedLockNet', scriptReleases));
describeFirstBurst(recordedClient('StackExchangeRedis2', plainReleases));
describeFirstBurst(recordedClient('StackExchangeRedis3-over-resp2', plainReleases));

// The negative controls. The first is the reason to use StackExchange.Redis 2.10 or newer.
describeFirstBurst(recordedClient('StackExchangeRedis1', watchedReleases), {
  callerCount: 200,
  failure: 'commits',
});
describeFirstBurst(
  { ...recordedClient('StackExchangeRedis2', () => async () => true), name: 'without releases,' },
  { callerCount: 200, failure: 'leftover locks' },
);

interface Lease {
  readonly key: string;
  readonly owner: string;
}

/** Returns the first recorded command that starts with these words, for this lease. */
type Recorded = (start: string, lease: Lease) => Request;

type Release = (lease: Lease) => Promise<boolean>;

function recordedClient(
  name: string,
  releasesOn: (connection: Connection, recorded: Recorded) => Release,
): LockClient {
  const recorded = readRecording(name);
  return {
    name: 'the recording',
    version: name,
    protocol: 2,
    open: async ({ host, port }) => {
      const connection = await Connection.open({ host, port });
      await connection.sendAllRaw(handshakeOf({ version: '2.13.17' }));
      const release = releasesOn(connection, recorded);
      const tryAcquire = async (key: string, ttlMs: number): Promise<HeldLock | undefined> => {
        const lease = { key, owner: randomUUID() };
        const set = recorded('SET', lease);
        const reply = await connection.send(...set.with(set.indexOf('EX') + 1, `${ttlMs / 1000}`));
        return reply === 'OK' ? { release: () => release(lease), extend: notRecorded } : undefined;
      };
      return { tryAcquire, acquire: notRecorded, close: async () => connection.close() };
    },
  };
}

function notRecorded(): Promise<never> {
  return Promise.reject(new Error('a burst only acquires and releases'));
}

function readRecording(name: string): Recorded {
  const text = readFileSync(new URL(`../dotnet/${name}.commands.txt`, import.meta.url), 'utf8');
  const lines = text.slice(text.indexOf('# acquire')).split('\n');
  return (start, { key, owner }) => {
    const line = lines.find((each) => `${each} `.startsWith(`1: ${start} `));
    if (line === undefined) throw new Error(`the recording ${name} has no ${start}`);
    const words = line.match(/<[^>]*>|\S+/g) ?? [];
    return words.slice(1).map((word) => {
      if (word.startsWith('<script')) return releaseScript;
      return word.startsWith('<owner') ? owner : word.replace('compat:record', key);
    });
  };
}

/** The library sends SCRIPT LOAD before every EVAL, until it has read the reply to one. */
function scriptReleases(connection: Connection, recorded: Recorded): Release {
  let sha1: PlainReply | undefined;
  return async (lease) => {
    if (typeof sha1 === 'string') {
      return (await connection.send(...recorded('EVALSHA', lease).with(1, sha1))) === 1;
    }
    const [loaded, released] = await connection.sendAll([
      recorded('SCRIPT LOAD', lease),
      recorded('EVAL', lease),
    ]);
    sha1 = loaded;
    return released === 1;
  };
}

function plainReleases(connection: Connection, recorded: Recorded): Release {
  return async (lease) => (await connection.send(...recorded('DELEX', lease))) === 1;
}

/** Before version 2.10, the library writes nothing between the GET of a release and its reply. */
function watchedReleases(connection: Connection, recorded: Recorded): Release {
  let written: Promise<unknown> = Promise.resolve();
  return async (lease) => {
    const send = (...starts: readonly string[]): Promise<readonly PlainReply[]> =>
      connection.sendAll(starts.map((start) => recorded(start, lease)));
    const writing = written.then(async () => {
      const [, owner] = await send('WATCH', 'GET');
      return { replies: owner === lease.owner ? send('MULTI', 'DEL', 'EXEC') : undefined };
    });
    written = writing;
    const replies = await (await writing).replies;
    return Array.isArray(replies?.at(-1));
  };
}
