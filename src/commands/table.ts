import { hashCommands } from './collections/hashes.ts';
import { listMoveCommands } from './collections/list-moves.ts';
import { listCommands } from './collections/lists.ts';
import { setAlgebraCommands } from './collections/set-algebra.ts';
import { setCommands } from './collections/sets.ts';
import { sortedSetPopCommands } from './collections/sorted-set-pops.ts';
import { sortedSetRangeCommands } from './collections/sorted-set-ranges.ts';
import { sortedSetCommands } from './collections/sorted-sets.ts';
import type { Command } from './command.ts';
import { client } from './connection/client.ts';
import { connectionCommands } from './connection/connection.ts';
import { monitor } from './connection/monitor.ts';
import { pubsubCommands } from './connection/pubsub.ts';
import { transactionCommands } from './connection/transactions.ts';
import { expiryCommands } from './keys/expiry.ts';
import { keyCommands } from './keys/keys.ts';
import { stringCommands } from './keys/strings.ts';
import { kpoll } from './locks/async-waits.ts';
import { kfence } from './locks/fence.ts';
import { guardedValueCommands } from './locks/guarded-values.ts';
import { khistory } from './locks/history.ts';
import { lockInspectionCommands } from './locks/lock-inspection.ts';
import { lockCommands } from './locks/locks.ts';
import { throttle } from './locks/throttle.ts';
import { scriptCommands } from './scripting/scripts.ts';
import { clusterCommands } from './server/cluster.ts';
import { fencepost } from './server/fencepost.ts';
import { introspectionCommands } from './server/introspection.ts';
import { createSentinel } from './server/sentinel.ts';
import { serverCommands } from './server/server.ts';
import { acl } from './users/acl.ts';

/** Returns all commands, with those of the policies. To add one, define it in its group's file. */
export const commandsWith = (...reports: readonly Command[]): readonly Command[] => [
  ...lockCommands,
  kpoll,
  ...lockInspectionCommands,
  khistory,
  ...reports,
  kfence,
  ...guardedValueCommands,
  throttle,
  ...stringCommands,
  ...hashCommands,
  ...listCommands,
  ...listMoveCommands,
  ...setCommands,
  ...sortedSetCommands,
  ...sortedSetRangeCommands,
  ...sortedSetPopCommands,
  ...setAlgebraCommands,
  ...keyCommands,
  ...expiryCommands,
  ...scriptCommands,
  ...transactionCommands,
  ...pubsubCommands,
  ...connectionCommands,
  client,
  ...serverCommands,
  monitor,
  ...introspectionCommands,
  acl,
  ...clusterCommands,
  createSentinel(0),
  fencepost,
];
