import { PassThrough } from 'node:stream';
import { pino } from 'pino';
import { assert } from '../../src/base/errors.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import { Config } from '../../src/config/config.ts';
import { isPartitionCommand } from '../../src/execution/request.ts';
import { createLoop, Node, type NodeOptions, type RunningNode } from '../../src/node/node.ts';
import type { PartitionListener } from '../../src/partition/partition.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import type { Reply } from '../../src/resp/reply.ts';
import { servicesOf } from '../../src/server/client-ports.ts';
import { Server } from '../../src/server/server.ts';
import { connectStream } from '../../src/server/stream-socket.ts';
import { timeLimitOf } from '../time-limit.ts';

const commands = createCommandTable(allCommands);
const log = pino({ level: 'silent' }, { write: () => undefined });

export interface TestNode extends RunningNode {
  /** Submits a command in this turn, however long the turn has lasted. */
  run(...args: string[]): Promise<Reply>;
}

/** Starts a node on a real folder, without ports for clients. Peers create their cluster. */
export async function startNode(
  options: Partial<NodeOptions> & Pick<NodeOptions, 'dataFolder'>,
  listener?: PartitionListener,
): Promise<TestNode> {
  const { clock, loop } = createLoop();
  const node = new Node({
    clock,
    loop,
    partitionCount: 1,
    leaseGuardPercent: 1,
    memoryBytesMax: () => 2 ** 30,
    fsyncMode: 'auto',
    log: () => undefined,
    onFailure: (failure) => {
      throw failure;
    },
    ...options,
  });
  const { turn } = loop;
  const config = new Config(new Map());
  const real = new Server({ config, log, node, deliveries: turn.deliveries, onShutdown() {} });
  const server = Object.assign(real, { timeLimit: timeLimitOf() });
  const opened = await node.open(listener);
  node.waiting?.requestCluster(0);
  const data = 'waiting' in opened ? await opened.enter() : opened;
  const running = await node.start(data, { commands, server, connectionBytes: () => 0 });
  const { router } = running;
  const services = servicesOf({ config, server, turn }, { commands, router, wallMs: () => 0 });
  const connection = connectStream(new PassThrough(), { peerAddress: '' }, services);
  const run = (...args: string[]): Promise<Reply> => {
    const command = commands.find(args);
    assert(isPartitionCommand(command), 'the command runs in a partition');
    const request = router.execute(connection, command, args);
    return new Promise((done) => (request.isDone ? done(request.reply) : request.onDone(done)));
  };
  return Object.assign(running, { run });
}
