import type { Mutant } from './mutant.ts';

/**
 * Mutants for the rules of docs/design/forwarding.md; B20 and B34 break two more. Cases that random
 * runs rarely reach, such as a snapshot or a dropped turn, have unit tests instead.
 */
export const forwardingMutants: readonly Mutant[] = [
  {
    name: 'unlogged-read',
    breaks: 'a read has no receipt although a later write of its connection has',
    catcher: 'routing',
    edits: [
      {
        file: 'src/partition/receipts.ts',
        from: 'next = sender.find(next.previousId);',
        to: 'next = undefined;',
      },
    ],
  },
  {
    name: 'unlogged-waiter',
    breaks: 'a waiting client is served without a receipt',
    catcher: 'routing',
    edits: [
      {
        file: 'src/execution/execution.ts',
        from: 'if (receipt !== undefined) {',
        to: "if (receipt !== undefined && request.state !== 'parked') {",
      },
    ],
  },
  {
    name: 'sent-in-doubt',
    breaks: 'new requests are sent while earlier ones are in doubt',
    catcher: 'routing',
    edits: [
      {
        file: 'src/routing/in-flight.ts',
        from: 'this.#doubt === undefined && isSameRoute(route, this.#route)',
        to: 'route !== undefined',
      },
    ],
  },
  {
    name: 'term-seen',
    breaks: 'the doubt ends when a later term is seen, before it is applied',
    catcher: 'routing',
    edits: [
      {
        file: 'src/routing/in-flight.ts',
        from: 'if (appliedTerm > this.#route.term ||',
        to: 'if (this.#partition.raft.term > this.#route.term ||',
      },
    ],
  },
  {
    name: 'barrier-unapplied',
    breaks: 'the doubt ends when the barrier is answered, before its index is applied',
    catcher: 'routing',
    edits: [
      {
        file: 'src/routing/in-flight.ts',
        from: 'appliedIndex >= lastIndex',
        to: 'Number.isFinite(lastIndex)',
      },
    ],
  },
  {
    name: 'barrier-index',
    breaks: 'the answer to a barrier leaves out the entries that are not applied when it runs',
    catcher: 'routing',
    edits: [
      {
        file: 'src/execution/execution.ts',
        from: 'const waiter: Waiter = {',
        to: 'const { appliedIndex } = partition;\n    const waiter = {',
      },
      {
        file: 'src/execution/execution.ts',
        from: 'integer(partition.appliedIndex)',
        to: 'integer(appliedIndex)',
      },
    ],
  },
  {
    name: 'barrier-keeps-waiters',
    breaks: 'a barrier leaves the waiting requests of its node in their queues',
    catcher: 'routing',
    edits: [
      {
        file: 'src/execution/request-stream.ts',
        from: 'this.#context.queue.dropNode(this.#origin.nodeId);',
        to: '',
      },
    ],
  },
  {
    name: 'lane-gap',
    breaks: 'a leader drops the queued requests of a node when its link breaks',
    catcher: 'routing',
    edits: [
      {
        file: 'src/execution/request-receiver.ts',
        from: 'this.#forgottenId = this.lastId;',
        to: 'this.abandonedId = this.#forgottenId = this.lastId;',
      },
      {
        file: 'src/execution/request-stream.ts',
        from: 'id < this.#barrierId',
        to: 'id <= this.#origin.abandonedId || id < this.#barrierId',
      },
    ],
  },
  {
    name: 'deposed-retries',
    breaks: 'a deposed leader repeats its own commands although their entry has survived',
    catcher: 'routing',
    edits: [
      {
        file: 'src/partition/withheld-outcomes.ts',
        from: 'neededIndex > lastIndex',
        to: 'neededIndex >= 0 * lastIndex',
      },
    ],
  },
  {
    name: 'deposed-overtakes',
    breaks: 'a deposed leader forwards commands before it knows the fate of earlier ones',
    catcher: 'routing',
    edits: [
      { file: 'src/routing/forward-queue.ts', from: 'partition.mayReturnCommands', to: 'false' },
    ],
  },
  {
    name: 'blind-rewatch',
    breaks: 'after a failover, EXEC runs although a watched key has changed',
    nodes: 3,
    profile: { transactionClientCount: 2 },
    edits: [
      {
        file: 'src/execution/watch-registry.ts',
        from: 'this.#isUnchangedInLog(watched);',
        to: 'true;',
      },
    ],
  },
];
