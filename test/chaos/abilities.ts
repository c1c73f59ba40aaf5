import { messageOf } from '../../src/base/errors.ts';
import { findSkipReason, lacks } from '../harness/requirements.ts';
import { runTool, tryTool } from './run-tool.ts';

/** The features that this machine supports. If a feature is unavailable, the string says why. */
export interface Capabilities {
  /** Each node can run in its own network namespace, with links that nft can cut. */
  readonly namespaces: true | string;
  /**
   * Each data folder can have its own file system, which can block writes and simulate a power
   * loss.
   */
  readonly ownDisks: true | string;
  /** Each process can have its own wall clock. */
  readonly wallClock: true | string;
}

/** @throws Error if `CI` is set, and a feature is neither available nor excluded */
export function findAbilities({ loopback = false } = {}): Capabilities {
  return {
    namespaces: loopback
      ? 'disabled by --loopback'
      : (findSkipReason('namespaces', findNamespaceProblem) ?? true),
    ownDisks: findSkipReason('loop-devices', findDiskProblem) ?? true,
    wallClock: lacks('faketime') ? 'libfaketime is missing or excluded' : true,
  };
}

/** Tries to create a namespace, a table and a bridge, and removes them again. */
function findNamespaceProblem(): string | undefined {
  const name = `fpx${process.pid}`;
  try {
    runTool(['ip', 'netns', 'add', name]);
    runTool(['ip', 'netns', 'exec', name, 'nft', 'add', 'table', 'inet', 'chaos']);
    runTool(['ip', 'link', 'add', name, 'type', 'bridge']);
    return undefined;
  } catch (failure) {
    return messageOf(failure);
  } finally {
    tryTool(['ip', 'link', 'del', name]);
    tryTool(['ip', 'netns', 'del', name]);
  }
}

function findDiskProblem(): string | undefined {
  if (process.getuid?.() !== 0) return 'only root may mount a file system';
  const missing = ['mkfs.ext4', 'losetup', 'perl', 'fsfreeze'].find(
    (tool) => !tryTool(['which', tool]),
  );
  if (missing !== undefined) return `${missing} is not installed`;
  return tryTool(['losetup', '--find']) ? undefined : 'there are no loop devices';
}
