import { acl } from './acl.ts';
import { client } from './client.ts';
import { clusterCommands } from './cluster.ts';
import type { Command } from './command.ts';
import { connectionCommands } from './connection.ts';
import { expiryCommands } from './expiry.ts';
import { kfence } from './fence.ts';
import { fencepost } from './fencepost.ts';
import { guardedValueCommands } from './guarded-values.ts';
import { hashCommands } from './hashes.ts';
import { introspectionCommands } from './introspection.ts';
import { keyCommands } from './keys.ts';
import { listMoveCommands } from './list-moves.ts';
import { listCommands } from './lists.ts';
import { lockInspectionCommands } from './lock-inspection.ts';
import { lockCommands } from './locks.ts';
import { monitor } from './monitor.ts';
import { pubsubCommands } from './pubsub.ts';
import { scriptCommands } from './scripts.ts';
import { createSentinel } from './sentinel.ts';
import { serverCommands } from './server.ts';
import { setAlgebraCommands } from './set-algebra.ts';
import { setCommands } from './sets.ts';
import { sortedSetPopCommands } from './sorted-set-pops.ts';
import { sortedSetRangeCommands } from './sorted-set-ranges.ts';
import { sortedSetCommands } from './sorted-sets.ts';
import { stringCommands } from './strings.ts';
import { throttle } from './throttle.ts';
import { transactionCommands } from './transactions.ts';

/** All commands. To add one, define it in the file for its group. */
export const allCommands: readonly Command[] = [
  ...lockCommands,
  ...lockInspectionCommands,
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
