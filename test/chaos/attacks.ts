import { setMaxListeners } from 'node:events';
import { connect } from 'node:net';
import { Connection, NoReply, type ServerAddress } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { requestOf } from '../harness/request.ts';

/** The node that a hostile client attacks, and the signal that stops the client. */
export interface Target {
  readonly place: ServerAddress;
  /** Index of the client among those that attack the same node. */
  readonly number: number;
  readonly signal: AbortSignal;
}

/** Clients that try to disrupt service for other clients without exceeding any server limit. */
export interface Attack {
  readonly name: string;
  readonly summary: string;
  readonly clientsPerNode: number;
  /** If true, only the first node is attacked. */
  readonly isLocal?: boolean;
  /** Creates the data that the clients work on. */
  readonly prepare?: (place: ServerAddress) => Promise<void>;
  /**
   * Runs one client until its connection closes or the signal aborts. If the connection closes,
   * `run` is called again.
   */
  readonly run: (target: Target) => Promise<void>;
}

const connectMsMax = 5_000;
/** Short, so that other clients get no break from the attack. */
const reconnectMs = 20;
const replyMsMax = 120_000;

const turnMs = 3_000;
const scanKeyCount = 100_000;
const scansPerTransaction = 60;
const lateKeyCount = 50_000;
const pipelinedCount = 10_000;
/** Number of keys to create with one write. */
const filledCount = 1_000;
const largeValueBytes = 1_000_000;
const largeHashFields = 9_000;

const longText = 'x'.repeat(80);

const jsonScript =
  'local t={} for i=1,2000 do t[i]={a=i} end while true do cjson.decode(cjson.encode(t)) end';

/**
 * Endless scripts. They spend their time in different parts of the interpreter, or in a single
 * library call.
 */
const endlessScripts = [
  jsonScript,
  'while true do end',
  'while true do pcall(function() while true do end end) end',
  "local s=string.rep('a',100000) while true do string.find(s,'b') end",
  "string.find(string.rep('a',40),string.rep('a*',20)..'b')",
  "while true do redis.call('KEYS','*x*y*z*') end",
  'local t={} for i=1,50000 do t[i]=(i*7919)%50000 end while true do table.sort(t) end',
  "while true do redis.call('SET','hostile',string.rep('x',100000),'PX',1000) end",
];

const kinds: readonly Attack[] = [
  {
    name: 'one-script',
    summary: 'one client at one node runs an endless script repeatedly',
    clientsPerNode: 1,
    isLocal: true,
    run: async (target) => {
      await withConnection(target, async (connection) => {
        await connection.ask(['EVAL', jsonScript, '0'], replyMsMax);
      });
    },
  },
  {
    name: 'scripts',
    summary: 'each connection runs endless scripts of several kinds',
    clientsPerNode: 4,
    run: async (target) => {
      await withConnection(target, async (connection) => {
        for (let turn = target.number; connection.isOpen; turn += 1) {
          await connection.ask(['EVAL', scriptOf(turn), '0'], replyMsMax);
        }
      });
    },
  },
  {
    name: 'new-scripts',
    summary: 'like scripts, but each script is new and has its own connection',
    clientsPerNode: 4,
    run: async (target) => {
      scriptCount += 1;
      const script = `${scriptOf(scriptCount)} -- ${scriptCount}`;
      await withConnection(target, async (connection) => {
        await connection.ask(['EVAL', script, '0'], replyMsMax);
      });
    },
  },
  {
    name: 'scans',
    summary: `transactions with ${scansPerTransaction} KEYS commands over ${scanKeyCount} keys`,
    clientsPerNode: 1,
    prepare: fillForScans,
    run: async (target) => {
      const scans = Array.from({ length: scansPerTransaction }, () => ['KEYS', '*x*y*z*']);
      await withConnection(target, async (connection) => {
        while (connection.isOpen) await connection.sendAll([['MULTI'], ...scans, ['EXEC']]);
      });
    },
  },
  {
    name: 'late-scans',
    summary: `a client pipelines ${lateKeyCount} writes, then scans that were quick before`,
    clientsPerNode: 1,
    run: async ({ place, signal }) => {
      const scans = requestOf(['KEYS', '*x*y*z*']).repeat(scansPerTransaction);
      const transaction = requestOf(['MULTI']) + scans + requestOf(['EXEC']);
      // The scans are quick in an empty database.
      let opening = requestOf(['SELECT', `${1 + (place.port % 15)}`]) + requestOf(['FLUSHDB']);
      opening += transaction;
      for (let at = 0; at < lateKeyCount; at += 1) opening += requestOf(['SET', `late:${at}`, 'x']);
      await flood(place, signal, { opening, bytes: repeated(transaction, 200), reads: true });
    },
  },
  {
    name: 'late-scripts',
    summary: 'clients pipeline endless calls of scripts that were quick before',
    clientsPerNode: 4,
    run: async (target) => {
      scriptCount += 1;
      const script = `for i=1,tonumber(ARGV[1]) do end -- ${scriptCount}`;
      const call = (count: string): string[] => ['EVAL', script, '1', 'late-scripts', count];
      await withConnection(target, async (connection) => {
        for (let count = 0; count < 100; count += 1) await connection.ask(call('1'), replyMsMax);
        await connection.sendAll(Array(50).fill(call('1e12')));
      });
    },
  },
  {
    name: 'unauthenticated',
    summary: 'unauthenticated connections send PING continuously',
    clientsPerNode: 100,
    run: async ({ place: { password: _, ...place }, signal }) => {
      await flood(place, signal, { bytes: repeated('PING\r\n', pipelinedCount), reads: true });
    },
  },
  {
    name: 'pipelines',
    summary: `clients acquire locks in pipelines of ${pipelinedCount} commands`,
    clientsPerNode: 3,
    run: async ({ place, number, signal }) => {
      const take = requestOf(['SET', `pipelined:${number}`, 'owner', 'PX', '1000']);
      await flood(place, signal, { bytes: repeated(take, pipelinedCount), reads: true });
    },
  },
  {
    name: 'unread',
    summary: "clients request large values and don't read the replies",
    clientsPerNode: 3,
    prepare: async (place) => {
      const connection = await Connection.tryOpen(place, connectMsMax);
      await connection?.send('SET', 'large', 'x'.repeat(largeValueBytes));
      connection?.close();
    },
    run: async ({ place, signal }) => {
      const read = requestOf(['GET', 'large']);
      await flood(place, signal, { bytes: repeated(read, pipelinedCount), reads: false });
    },
  },
  {
    name: 'large-hash',
    summary: `clients change a hash with ${largeHashFields} fields`,
    clientsPerNode: 20,
    prepare: async (place) => {
      const connection = await Connection.tryOpen(place, connectMsMax);
      const fields = Array.from({ length: largeHashFields }, (_, at) => [`field:${at}`, longText]);
      await connection?.send('HSET', 'large-hash', ...fields.flat());
      connection?.close();
    },
    run: async (target) => {
      await withConnection(target, async (connection) => {
        const write = ['HSET', 'large-hash', `field:${target.number}`, longText];
        while (connection.isOpen) await connection.ask(write, replyMsMax);
      });
    },
  },
  {
    name: 'holders',
    summary: 'clients share one lock, and release it at once',
    clientsPerNode: 100,
    run: async (target) => {
      const owner = `${target.place.port}:${target.number}`;
      await withConnection(target, async (connection) => {
        while (connection.isOpen) {
          await connection.ask(['KLOCK', 'shared', owner, '10000', 'SHARED'], replyMsMax);
          await connection.ask(['KUNLOCK', 'shared', owner], replyMsMax);
        }
      });
    },
  },
];

/** The clients of the attack `together`: those of all other attacks, except local ones. */
const everyClient = kinds.flatMap((kind) =>
  kind.isLocal === true ? [] : Array.from({ length: kind.clientsPerNode }, () => kind),
);

export const attacks: readonly Attack[] = [
  ...kinds,
  {
    name: 'in-turn',
    summary: `one attack after another, ${turnMs / 1_000} s each, except one-script`,
    clientsPerNode: 1,
    prepare: prepareAll,
    run: async ({ place, signal }) => {
      for (const kind of kinds.filter(({ isLocal }) => isLocal !== true)) {
        await runAttack(kind, [place], AbortSignal.any([signal, AbortSignal.timeout(turnMs)]));
      }
    },
  },
  {
    name: 'together',
    summary: 'all attacks at the same time, except one-script',
    clientsPerNode: everyClient.length,
    prepare: prepareAll,
    run: async (target) => await everyClient[target.number]?.run(target),
  },
];

/** Appended to each script to make it unique. */
let scriptCount = 0;

/** @throws Error if there is no such attack */
export function getAttack(name: string): Attack {
  const attack = attacks.find((one) => one.name === name);
  if (attack !== undefined) return attack;
  const known = attacks.map((one) => one.name).join(', ');
  throw new Error(`unknown attack ${name}; known attacks are ${known}`);
}

/**
 * Runs the clients of an attack until the signal aborts. Clients that are disconnected reconnect.
 */
export async function runAttack(
  attack: Attack,
  places: readonly ServerAddress[],
  signal: AbortSignal,
): Promise<void> {
  setMaxListeners(0, signal);
  const attacked = attack.isLocal === true ? places.slice(0, 1) : places;
  const clients = attacked.flatMap((place) =>
    Array.from({ length: attack.clientsPerNode }, async (_, number) => {
      while (!signal.aborted) {
        await attack.run({ place, number, signal });
        if (!signal.aborted) await elapse(reconnectMs);
      }
    }),
  );
  await Promise.all(clients);
}

async function prepareAll(place: ServerAddress): Promise<void> {
  for (const kind of kinds) await kind.prepare?.(place);
}

function scriptOf(turn: number): string {
  return endlessScripts[turn % endlessScripts.length] ?? '';
}

/**
 * Calls `use` with a new connection. Closes the connection afterwards, or when the signal aborts.
 */
async function withConnection(
  { place, signal }: Target,
  use: (connection: Connection) => Promise<void>,
): Promise<void> {
  const connection = await Connection.tryOpen(place, connectMsMax);
  if (connection === undefined) return;
  const close = (): void => connection.close();
  signal.addEventListener('abort', close);
  try {
    if (!signal.aborted) await use(connection);
  } catch (failure) {
    if (!(failure instanceof NoReply)) throw failure;
  } finally {
    signal.removeEventListener('abort', close);
    connection.close();
  }
}

interface Flood {
  /** Requests to send once, before the others. */
  readonly opening?: string;
  /** Requests to send repeatedly, as fast as the server reads them. */
  readonly bytes: Buffer;
  /** Whether the client reads the replies. */
  readonly reads: boolean;
}

/** Writes to one connection until it closes or the signal aborts. */
async function flood(
  { host = '127.0.0.1', port, password }: ServerAddress,
  signal: AbortSignal,
  { opening = '', bytes, reads }: Flood,
): Promise<void> {
  const socket = connect({ host, port });
  const close = (): void => void socket.destroy();
  signal.addEventListener('abort', close);
  socket.on('error', () => {});
  const closed = new Promise((resolve) => socket.once('close', resolve));
  if (reads) socket.resume();
  socket.on('connect', () => {
    if (password !== undefined) socket.write(requestOf(['AUTH', password]));
    socket.write(opening);
    socket.write(bytes);
  });
  socket.on('drain', () => socket.write(bytes));
  if (signal.aborted) close();
  await closed;
  signal.removeEventListener('abort', close);
}

function repeated(request: string, count: number): Buffer {
  return Buffer.from(request.repeat(count), 'latin1');
}

async function fillForScans(place: ServerAddress): Promise<void> {
  const connection = await Connection.tryOpen(place, connectMsMax);
  if (connection === undefined) throw new Error("can't connect to create the keys");
  try {
    for (let first = 0; first < scanKeyCount; first += filledCount) {
      const keys = Array.from({ length: filledCount }, (_, at) => `scanned:${first + at}`);
      const fill = async (): Promise<boolean> =>
        (await connection.sendAll(keys.map((key) => ['SET', key, 'x']))).every(
          (reply) => reply === 'OK',
        );
      // Writes can fail during an election.
      while (!(await fill())) await elapse(reconnectMs);
    }
  } finally {
    connection.close();
  }
}
