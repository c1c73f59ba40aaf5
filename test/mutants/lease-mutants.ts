import { noClients } from '../sim/profile.ts';
import type { Mutant } from './mutant.ts';

/** Faults would excuse an expiry, and the waiting requests of other clients would delay it. */
const overloaded = { ...noClients, clientCount: 0, overloadClientCount: 1, faults: [] };

const longLeases = { ttlMsMax: 600_000, leaseGuardPercent: 'auto' } as const;

/** Mutants that break tokens, log time or the commands that a leader runs. */
export const leaseMutants: readonly Mutant[] = [
  {
    name: 'B6',
    classId: 'B6',
    breaks: 'a new leader runs commands before it has applied its whole log',
    catcher: 'routing',
    edits: [
      {
        file: 'src/partition/partition.ts',
        from: 'this.#appliedIndex < raft.lastIndex',
        to: 'this.#appliedIndex < 0',
      },
    ],
  },
  {
    name: 'B10b',
    classId: 'B10',
    breaks: 'log time continues from the latest time that a replica ever saw',
    nodes: 3,
    edits: [
      {
        file: 'src/partition/log-clock.ts',
        from: 'void {\n    this.#timeMs = lastTimeMs;',
        to: 'void {\n    this.#timeMs = Math.max(lastTimeMs, this.now(monotonicMs));',
      },
    ],
  },
  {
    name: 'B19',
    classId: 'B19',
    breaks: 'effects from before a loss of leadership are proposed in a later term',
    nodes: 3,
    edits: [
      {
        file: 'src/partition/partition.ts',
        from: 'this.#keyspace.drop();\n    this.receipts.drop();',
        to: 'this.receipts.drop();',
      },
      {
        file: 'src/partition/partition.ts',
        from: 'this.#keyspace.drop();\n    this.policies.endedOwners',
        to: 'this.policies.endedOwners',
      },
    ],
  },
  {
    name: 'B20',
    classId: 'B20',
    breaks: 'a committed index releases the reply of a truncated entry',
    nodes: 3,
    edits: [
      {
        file: 'src/partition/withheld-outcomes.ts',
        from: 'neededIndex > lastIndex',
        to: 'neededIndex < 0 * lastIndex',
      },
    ],
  },
  {
    name: 'B24a',
    classId: 'B24',
    breaks: 'leases expire by the clock of a follower',
    nodes: 3,
    edits: [
      {
        file: 'src/partition/partition.ts',
        from: 'if (!this.#ready) return false;\n    const countMax',
        to:
          'const { committed } = this.#keyspace;\n' +
          '        const timeMs = this.#clock.now(this.#monotonicMs);\n' +
          '        const due = this.#ready ? undefined : committed.takeDue(timeMs);\n' +
          '        if (due !== undefined)\n' +
          "            committed.apply({ kind: 'expire', ...due }, timeMs);\n" +
          '        if (!this.#ready)\n            return false;\n        const countMax',
      },
    ],
  },
  {
    name: 'B24b',
    classId: 'B24',
    breaks: 'extensions get a reply before they are committed',
    nodes: 3,
    edits: [
      {
        file: 'src/partition/withheld-outcomes.ts',
        from: 'held.index > appliedIndex',
        to: 'held.index < 0 * appliedIndex',
      },
    ],
  },
  {
    name: 'B25',
    classId: 'B25',
    breaks: 'a request runs after it was rejected for waiting too long',
    nodes: 3,
    edits: [
      {
        file: 'src/routing/forward-queue.ts',
        from: 'timeOut(this.context, request, false);',
        to:
          'timeOut(this.context, request, false), ' +
          'this.submit(new request.constructor(request.work, request.command));',
      },
    ],
  },
  {
    name: 'B25b',
    classId: 'B25',
    breaks: 'a client that stops waiting for a lock stays in the queue',
    edits: [
      {
        file: 'src/execution/waiting.ts',
        from: 'const request = queue.take(requestId);',
        to: "const request = queue.take('');",
      },
    ],
  },
  {
    name: 'B28',
    classId: 'B28',
    breaks: 'a valid effect, shortening a lease, throws on every replica',
    edits: [
      {
        file: 'src/keyspace/committed-state.ts',
        from: 'assert(previous.token === lease.token,',
        to:
          'assert(lease.serverExpiresAtMs >= previous.serverExpiresAtMs, ' +
          "'a lease is never shortened');\n" +
          '        assert(previous.token === lease.token,',
      },
    ],
  },
  {
    name: 'long-set-ends-late',
    breaks: "a long lease from Redis' commands gets the margin of KLOCK",
    profile: longLeases,
    edits: [{ file: 'src/keyspace/expiry-rules.ts', from: "family === 'redis'", to: 'false' }],
  },
  {
    name: 'long-klock-lacks-margin',
    breaks: "a long lease from KLOCK gets the margin of Redis' commands",
    profile: longLeases,
    edits: [{ file: 'src/keyspace/expiry-rules.ts', from: "family === 'redis'", to: 'true' }],
  },
  {
    name: 'B33a',
    classId: 'B33',
    breaks: 'a new token is not recorded',
    edits: [
      {
        file: 'src/keyspace/effect-recorder.ts',
        from: 'this.#lastToken = effect.lease.token;',
        to: ';',
      },
    ],
  },
  {
    name: 'B33b',
    classId: 'B33',
    breaks: 'the log time of entries from another leader is ignored',
    nodes: 3,
    edits: [
      {
        file: 'src/partition/partition.ts',
        from: 'if (!this.raft.isLeader)',
        to: 'if (false)',
      },
    ],
  },
  {
    name: 'B34',
    classId: 'B34',
    breaks: 'a forwarded write has no receipt, so it runs again after a failover',
    nodes: 3,
    edits: [
      {
        file: 'src/partition/receipts.ts',
        from: 'if (!ran.hasEffects)',
        to: 'if (ran !== undefined)',
      },
    ],
  },
  {
    name: 'B35',
    classId: 'B35',
    breaks: 'the last client in the queue gets the lock first',
    edits: [
      {
        file: 'src/execution/wait-queue.ts',
        from: 'line.first',
        to: 'line.last',
      },
    ],
  },
  {
    name: 'B35b',
    classId: 'B35',
    breaks: 'new readers join a shared lock while a writer waits for it',
    edits: [
      {
        file: 'src/commands/locks/locks.ts',
        from: '!hasRoom(lease, options) || isOvertaking(context, key, options)',
        to: '!hasRoom(lease, options)',
      },
    ],
  },
  {
    name: 'extra-permit',
    breaks: 'a lock with a limit has one holder more than it allows',
    edits: [
      {
        file: 'src/commands/locks/locks.ts',
        from: 'holderCountOf(lease) < limit',
        to: 'holderCountOf(lease) <= limit',
      },
    ],
  },
  {
    name: 'joint-expiry',
    breaks: 'all holders of a lock lose it when the first one expires',
    edits: [
      {
        file: 'src/keyspace/holders.ts',
        from: 'countWhile(({ score }) => score <= timeMs)',
        to: 'size',
      },
    ],
  },
  {
    name: 'early-replies',
    breaks: 'B20: replies are sent before their entry is committed',
    nodes: 3,
    edits: [
      {
        file: 'src/partition/withheld-outcomes.ts',
        from: 'held.index > appliedIndex',
        to: 'held.index > appliedIndex + 1',
      },
    ],
  },
  {
    name: 'ephemeral-loss',
    breaks: 'ephemeral replies are sent before a majority has written their entry',
    nodes: 3,
    profile: { ephemeralClientCount: 3 },
    edits: [
      {
        file: 'src/partition/partition.ts',
        from: 'this.#held.releaseEarly(this.raft.writtenIndex)',
        to: 'this.#held.releaseEarly(this.raft.lastIndex)',
      },
    ],
  },
  {
    name: 'ephemeral-token',
    breaks: 'a new leader ignores the token ceiling',
    nodes: 1,
    profile: { ephemeralClientCount: 3, faults: ['power-loss', 'all-down'] },
    edits: [
      {
        file: 'src/partition/partition.ts',
        from: 'this.#tokensAbove, committed.tokenCeiling',
        to: 'this.#tokensAbove',
      },
    ],
  },
  {
    name: 'expiry-passes-connection',
    breaks: 'a lease expires while its extension waits in a connection',
    nodes: 1,
    profile: overloaded,
    edits: [{ file: 'src/connection/connection.ts', from: 'turn.horizon.add(this);', to: '' }],
  },
  {
    name: 'expiry-passes-queue',
    breaks: "a lease expires while its extension waits in the leader's queue",
    nodes: 3,
    profile: overloaded,
    edits: [
      {
        file: 'src/scheduler/horizon.ts',
        from: 'this.#findSampleBefore(oldestQueuedMicros)',
        to: 'undefined',
      },
    ],
  },
  {
    name: 'expiry-passes-follower',
    breaks: 'a lease expires while its extension waits on a follower',
    nodes: 3,
    profile: overloaded,
    edits: [
      { file: 'src/scheduler/horizon.ts', from: 'this.#measureReports());', to: 'Infinity);' },
    ],
  },
  {
    name: 'merge-loses-token',
    breaks: 'a new collection that is merged with its first expiry uses up no token',
    nodes: 1,
    edits: [
      { file: 'src/keyspace/effect-recorder.ts', from: 'minted: last.minted', to: 'minted: false' },
    ],
  },
  {
    name: 'merge-skips-overlay',
    breaks: "a collection's first expiry reaches the log, but not the leader's commands",
    nodes: 1,
    edits: [
      {
        file: 'src/keyspace/effect-recorder.ts',
        from: 'this.overlay.replaceLast(merged);',
        to: '',
      },
    ],
  },
  {
    name: 'blind-watch',
    breaks: 'EXEC runs although a watched key has changed',
    nodes: 1,
    edits: [
      {
        file: 'src/execution/watch-registry.ts',
        from: 'keyspace.watchedVersion(db, key) === version',
        to: 'version >= 0',
      },
    ],
  },
  {
    name: 'expiry-needs-request',
    breaks: 'a lease expires only once a request meets it',
    edits: [
      {
        file: 'src/keyspace/keyspace.ts',
        from: 'if (this.overlay.hasUncommitted(lease.db, lease.key))',
        to: 'if (true)',
      },
    ],
  },
];
