import { createCommandTable } from '../../src/commands/command.ts';
import type { ServerPort } from '../../src/commands/context.ts';
import { allCommands } from '../../src/commands/table.ts';
import { createLoop, Node, type NodeOptions, type RunningNode } from '../../src/node/node.ts';
import type { PartitionListener } from '../../src/partition/partition.ts';

const commands = createCommandTable(allCommands);

/** Starts a node on a real folder, without ports for clients. Peers create their cluster. */
export async function startNode(
  server: ServerPort,
  options: Partial<NodeOptions> & Pick<NodeOptions, 'dataFolder'>,
  listener?: PartitionListener,
): Promise<RunningNode> {
  const node = new Node({
    ...createLoop(),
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
  const opened = await node.open(listener);
  node.waiting?.requestCluster(0);
  const data = 'waiting' in opened ? await opened.enter() : opened;
  return await node.start(data, { commands, server, connectionBytes: () => 0 });
}
