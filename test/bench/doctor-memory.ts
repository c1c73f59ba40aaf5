import { randomUUID } from 'node:crypto';
import { Connection } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { findingsIn } from '../harness/findings.ts';
import { measureMemory, probeEnvironment } from '../harness/memory.ts';
import { startServer } from '../harness/server-process.ts';

/*
 * Floods a server with leases that expire, each on another key, and measures the memory that stays
 * in use. Meanwhile, real late holders on other keys must still be found.
 */

interface Flood {
  readonly name: string;
  /** Set if each lease has its own key pattern and client name. */
  readonly isVaried: boolean;
  readonly releasesLate: boolean;
}

const floods: readonly Flood[] = [
  { name: 'leases expire', isVaried: false, releasesLate: false },
  { name: 'late holders', isVaried: false, releasesLate: true },
  { name: 'late holders, own patterns and names', isVaried: true, releasesLate: true },
];

const batchSize = 500;
/** Each of these late holders stays late for one such part of the flood. */
const probeCount = 10;
const waitMsMax = 60_000;

/** Returns a table with a row per flood and build. */
export async function measureDoctorMemory(
  keyCount: number,
  builds: readonly string[],
): Promise<readonly string[][]> {
  const rows = [[`${keyCount} keys`, 'build', 'heap MB', 'resident MB', 'late holders found']];
  for (const flood of floods) {
    for (const build of builds) {
      rows.push([flood.name, build, ...(await measureFlood(flood, keyCount, build))]);
    }
  }
  return rows;
}

async function measureFlood(flood: Flood, keyCount: number, build: string): Promise<string[]> {
  const server = await startServer({ build, env: probeEnvironment(), channel: true });
  try {
    const open = (): Promise<Connection> => Connection.open(server.port);
    const [flooder, billing, mailer] = [await open(), await open(), await open()];
    await billing.send('CLIENT', 'SETNAME', 'billing');
    await mailer.send('CLIENT', 'SETNAME', 'mailer');
    const before = await measureMemory(server.child);
    let sent = 0;
    for (let probe = 1; probe <= probeCount; probe += 1) {
      const key = `report:${probe}`;
      await billing.send('SET', key, randomUUID(), 'NX', 'PX', '50');
      await mailer.send('KLOCK', key, randomUUID(), '3600000', 'WAIT', String(waitMsMax));
      for (; sent < (keyCount * probe) / probeCount; sent += batchSize) {
        await sendBatch(flooder, flood, sent);
      }
      await billing.send('DEL', key);
    }
    const isEmpty = async () => (await flooder.send('DBSIZE')) === 0 || undefined;
    await eventually('all leases have expired', waitMsMax, isEmpty);
    const after = await measureMemory(server.child);
    const heapBytes = after.heapUsed + after.external - before.heapUsed - before.external;
    const megabytes = [heapBytes, after.rss - before.rss].map((bytes) => (bytes / 1e6).toFixed(1));
    return [...megabytes, await countFound(billing)];
  } finally {
    await server.stop();
  }
}

async function sendBatch(connection: Connection, flood: Flood, start: number): Promise<void> {
  const leases = Array.from({ length: batchSize }, (_, at) => {
    const word = wordOf(start + at);
    return {
      key: flood.isVaried ? `${word}:lock` : `throttle:${start + at}`,
      owner: randomUUID(),
      naming: flood.isVaried ? [['CLIENT', 'SETNAME', word]] : [],
    };
  });
  await connection.sendAll(
    leases.flatMap(({ key, owner, naming }) => [...naming, ['SET', key, owner, 'NX', 'PX', '1']]),
  );
  if (!flood.releasesLate) return;
  await elapse(3);
  await connection.sendAll(
    leases.flatMap(({ key, owner, naming }) => [...naming, ['DELEX', key, 'IFEQ', owner]]),
  );
}

/** Spells a number with the letters g to p, so that the doctor doesn't take it for an ID. */
function wordOf(number: number): string {
  return String(number).replace(/\d/g, (digit) => 'ghijklmnop'.charAt(Number(digit)));
}

async function countFound(connection: Connection): Promise<string> {
  const reply = await connection.send('KDOCTOR');
  if (reply instanceof Error) return 'no doctor';
  const found = findingsIn(reply).find(
    ({ kind, clientName }) => kind === 'lock-taken-away' && clientName === 'billing',
  );
  return `${found?.count ?? 0} of ${probeCount}`;
}
