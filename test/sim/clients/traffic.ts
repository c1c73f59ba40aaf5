import { Prng } from '../../harness/prng.ts';
import type { AsyncWaitChecker } from '../checkers/async-wait-checker.ts';
import type { CollectionChecker } from '../checkers/collection-checker.ts';
import type { EphemeralChecker } from '../checkers/ephemeral-checker.ts';
import type { FinalChecker } from '../checkers/final-checker.ts';
import type { GuardChecker } from '../checkers/guard-checker.ts';
import type { LateChecker } from '../checkers/late-checker.ts';
import type { LeaseBook } from '../checkers/lease-book.ts';
import type { LoginChecker } from '../checkers/login-checker.ts';
import type { MessageChecker } from '../checkers/message-checker.ts';
import type { PipelineChecker } from '../checkers/pipeline-checker.ts';
import type { PlaceChecker } from '../checkers/place-checker.ts';
import type { ReplyChecker } from '../checkers/reply-checker.ts';
import type { TransactionChecker } from '../checkers/transaction-checker.ts';
import type { TrustBook } from '../checkers/trust-book.ts';
import type { VoteChecker } from '../checkers/vote-checker.ts';
import type { Profile } from '../profile.ts';
import type { Scheduler } from '../world/scheduler.ts';
import { AsyncWaitClient } from './async-wait-client.ts';
import { BatchClient } from './batch-client.ts';
import { ChannelClient } from './channel-client.ts';
import type { ConnectionOptions } from './client-connection.ts';
import { CollectionClient } from './collection-client.ts';
import { EphemeralClient } from './ephemeral-client.ts';
import { FlushClient } from './flush-client.ts';
import { HeartbeatClient } from './heartbeat-client.ts';
import { LateClient } from './late-client.ts';
import { LateLockClient } from './late-lock-client.ts';
import { LibraryClient } from './library-client.ts';
import { DatabaseListClient, PlainDelClient } from './list-clients.ts';
import { LoginClient } from './login-client.ts';
import { OverloadClient, type OverloadClientOptions } from './overload-client.ts';
import { PipelineClient } from './pipeline-client.ts';
import { correctPrograms, type ProgramName } from './programs.ts';
import { QueueClient } from './queue-client.ts';
import { RedlockClient } from './redlock-client.ts';
import type { ClientCounts, ClientPort } from './sim-client.ts';
import { TransactionClient } from './transaction-client.ts';
import { TwoPortsClient } from './two-ports-client.ts';
import { UserAdmin, type UserAdminOptions } from './user-admin.ts';
import { WorkerClient, type WorkerClientOptions } from './worker-client.ts';

/**
 * A client that runs transactions, pipelines or batches, uses channels, collections, ephemeral
 * locks, Redlock or caches, locks carelessly, sends heartbeats, flushes a database, overloads a
 * node, times out, or waits with `ASYNC` or `QUEUE`.
 */
export interface OtherClient {
  start(): void;
  nodeDied(nodeId: number): void;
}

export interface TrafficOptions {
  readonly profile: Profile;
  readonly scheduler: Scheduler;
  readonly prng: Prng;
  readonly port: ClientPort;
  readonly firstId: number;
  readonly transactions: TransactionChecker;
  readonly messages: MessageChecker;
  readonly collections: CollectionChecker;
  readonly ephemeral: EphemeralChecker;
  readonly pipelines: PipelineChecker;
  readonly votes: VoteChecker;
  readonly guard: GuardChecker;
  readonly late: LateChecker;
  readonly asyncWaits: AsyncWaitChecker;
  readonly places: PlaceChecker;
  readonly finals: FinalChecker;
  readonly logins: LoginChecker;
  readonly nodes: UserAdminOptions['nodes'];
  readonly strikeNow: () => void;
  readonly delay: (nodeId: number, pauseMs?: number) => void;
  readonly overload: OverloadClientOptions['overload'];
  readonly replies: ReplyChecker;
  readonly trust: TrustBook;
  readonly book: LeaseBook;
  readonly counts: ClientCounts;
}

/** Two groups of keys, each in one slot, and two channels. The clients compete for them. */
const names = [0, 1];
/** These clients pause longer by this factor, because a transaction consists of many requests. */
const patience = 3;
/** A batch has hundreds of requests. */
const batchPatience = 10;
const slots = names.map((at) => ['a', 'b', 'c'].map((key) => `{many:${at}}.${key}`));
const channels = names.map((at) => `news:${at}`);

/** Creates as many clients of each of these kinds as the profile demands. */
export function otherClients(options: TrafficOptions): readonly OtherClient[] {
  const { profile, prng, firstId, transactions, messages } = options;
  const { transactionClientCount, channelClientCount, flushClientCount } = profile;
  const connection = (at: number): ConnectionOptions & { readonly thinkMs: number } => {
    const { scheduler, port } = options;
    const thinkMs = patience * profile.thinkMs;
    return { id: firstId + at, prng: new Prng(prng.u32()), scheduler, port, thinkMs };
  };
  const clients: OtherClient[] = [];
  for (let at = 0; at < transactionClientCount; at += 1) {
    const { trust } = options;
    const { ttlMsMax } = profile;
    const own = { slots, checker: transactions, trust, ttlMsMax };
    clients.push(new TransactionClient({ ...connection(clients.length), ...own }));
  }
  for (let at = 0; at < channelClientCount; at += 1) {
    const own = { channels, checker: messages };
    clients.push(new ChannelClient({ ...connection(clients.length), ...own }));
  }
  for (let at = 0; at < flushClientCount; at += 1) {
    const { ttlMsMax } = profile;
    clients.push(new FlushClient({ ...connection(clients.length), ttlMsMax }));
  }
  for (let at = 0; at < profile.collectionClientCount; at += 1) {
    const { collections, replies, trust } = options;
    const own = { checker: collections, replies, trust, ttlMsMax: profile.ttlMsMax };
    clients.push(new CollectionClient({ ...connection(clients.length), ...own }));
  }
  for (let at = 0; at < profile.ephemeralClientCount; at += 1) {
    const { ttlMsMax, thinkMs, partitionCount } = profile;
    const { ephemeral: checker, strikeNow, trust } = options;
    const own = { checker, strikeNow, trust, ttlMsMax, partitionCount };
    clients.push(new EphemeralClient({ ...connection(clients.length), ...own, thinkMs }));
  }
  for (let at = 0; at < profile.pipelineClientCount; at += 1) {
    const own = { checker: options.pipelines, strikeNow: options.strikeNow };
    clients.push(new PipelineClient({ ...connection(clients.length), ...own }));
  }
  for (let at = 0; at < profile.batchClientCount; at += 1) {
    const thinkMs = batchPatience * profile.thinkMs;
    const own = { book: options.book, counts: options.counts, thinkMs };
    clients.push(new BatchClient({ ...connection(clients.length), ...own }));
  }
  for (let at = 0; at < profile.redlockClientCount; at += 1) {
    const { votes: checker, strikeNow, trust } = options;
    const own = {
      checker,
      strikeNow,
      trust,
      nodeCount: profile.nodeCount,
      usesRedlockPort: !profile.hasUniqueOwners,
    };
    clients.push(new RedlockClient({ ...connection(clients.length), ...own }));
    if (at === 0) continue;
    const library = { checker, nodeCount: profile.nodeCount };
    clients.push(new LibraryClient({ ...connection(clients.length), ...library }));
  }
  for (let at = 0; at < profile.heartbeatClientCount; at += 1) {
    clients.push(new HeartbeatClient({ ...connection(clients.length), drift: profile.drift }));
  }
  for (let at = 0; at < profile.overloadClientCount; at += 1) {
    const own = { overload: options.overload, profile };
    clients.push(new OverloadClient({ ...connection(clients.length), ...own }));
  }
  for (const worker of workersOf(profile, prng)) {
    const { guard: checker, strikeNow } = options;
    clients.push(
      new WorkerClient({ ...connection(clients.length), checker, strikeNow, ...worker }),
    );
  }
  const late = { checker: options.late, delay: options.delay };
  for (let at = 0; at < profile.lateClientCount; at += 1) {
    clients.push(new LateClient({ ...connection(clients.length), ...late }));
  }
  for (let at = 0; at < profile.lateLockClientCount; at += 1) {
    clients.push(new LateLockClient({ ...connection(clients.length), ...late }));
  }
  for (const List of profile.listClientCount > 0 ? listClients : []) {
    clients.push(new List({ ...connection(clients.length), nodeCount: profile.nodeCount }));
  }
  const next = (at: number): ConnectionOptions => connection(clients.length + at);
  clients.push(...waitingClients(options, next));
  return [...clients, ...loginClients(options, next)];
}

function waitingClients(
  options: TrafficOptions,
  connection: (at: number) => ConnectionOptions,
): readonly OtherClient[] {
  const { asyncClientCount, queueClientCount } = options.profile;
  const favourite = options.prng.u32();
  return Array.from({ length: asyncClientCount + queueClientCount }, (_, at) => {
    const own = { ...options, ...connection(at) };
    if (at >= asyncClientCount) return new QueueClient({ ...own, favourite });
    return new AsyncWaitClient({ ...own, checker: options.asyncWaits });
  });
}

function loginClients(
  { profile, logins: checker, nodes }: TrafficOptions,
  connection: (at: number) => ConnectionOptions,
): readonly OtherClient[] {
  if (profile.loginClientCount === 0) return [];
  const common = { checker, nodes, turnsPerAction: Math.ceil(profile.thinkMs / 1_000) };
  const admin = new UserAdmin({ ...connection(0), ...common });
  const clients = Array.from({ length: profile.loginClientCount }, (_, position) => {
    return new LoginClient({ ...connection(position + 1), ...common, admin, position });
  });
  return [admin, ...clients];
}

const listClients = [TwoPortsClient, DatabaseListClient, PlainDelClient];

type Worker = Pick<WorkerClientOptions, 'programs' | 'host' | 'runnerHost' | 'poolSize' | 'naming'>;

/** Returns the careless workers, and three that share two or all of the correct programs. */
function workersOf(profile: Profile, prng: Prng): readonly Worker[] {
  const { workerClientCount, hasTwins } = profile;
  if (workerClientCount === 0) return [];
  const hasNames = prng.oneIn(2);
  const poolSize = prng.between(1, 2);
  const workers = (count: number, network: string, programs: readonly ProgramName[]): Worker[] => {
    const isTwin = (at: number): boolean => hasTwins && at < 2;
    const hostOf = (at: number): string => `${network}.${isTwin(at) ? 1 : at + 1}`;
    return Array.from({ length: count }, (_, at) => {
      const naming = hasNames ? (isTwin(at) ? 'twin' : 'own') : 'none';
      return { programs, poolSize, naming, host: hostOf(at), runnerHost: hostOf((at + 1) % count) };
    });
  };
  // The cast is safe: these are the keys of that object.
  const names = Object.keys(correctPrograms) as ProgramName[];
  return [
    ...workers(workerClientCount, '203.0.113', ['careless']),
    ...workers(3, '192.0.2', prng.oneIn(3) ? [prng.pick(names), prng.pick(names)] : names),
  ];
}
