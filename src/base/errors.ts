/**
 * Operating errors: failures outside the program, such as a full disk, a port in use or an invalid
 * option. Programs can rely on the codes, which are stable. The messages may change.
 */

export interface ErrorInfo {
  readonly cause: string;
  readonly remedy: string;
}

/**
 * All codes of `FencepostError`. The table in `docs/reference/errors.md` is generated from them.
 */
export const errorCodes = {
  BAD_OPTION: {
    cause:
      'A setting is invalid, points to an invalid file, or conflicts with what is stored in ' +
      'the data folder.',
    remedy: 'Correct the setting named in the message.',
  },
  ADDRESS_IN_USE: {
    cause: 'Another process is already listening on the address.',
    remedy: 'Stop that process, or choose another `--port` or `--peer-port`.',
  },
  ADDRESS_UNAVAILABLE: {
    cause:
      'The address is unknown or belongs to another machine, or the port needs root privileges.',
    remedy: 'Correct `--host`, `--peer-host` or `--peers`, or choose a port above 1023.',
  },
  DATA_FOLDER_IN_USE: {
    cause: 'Another process has the data folder open.',
    remedy: 'Stop that process, or choose another folder with `--data`.',
  },
  DATA_FOLDER_UNUSABLE: {
    cause: "The data folder is incomplete or was deleted, or the server can't read or write it.",
    remedy: 'Check its path and permissions, and follow the advice in the message.',
  },
  DATA_DAMAGED: {
    cause: 'Data that the server had stored is missing or corrupt.',
    remedy:
      'On a standalone server, run `fencepost repair`; in a cluster, let the node copy the ' +
      'data from the other nodes.',
  },
  DATA_ROLLED_BACK: {
    cause:
      'A cluster node has lost changes that it had acknowledged, for example because its disk ' +
      'was restored from a snapshot.',
    remedy: 'No action is needed, because the node copies the data from the other nodes.',
  },
  DATA_REPLACED: {
    cause: 'An operator has run `fencepost cluster replace` for this node.',
    remedy: 'No action is needed, because the node copies the data from the other nodes.',
  },
  DATA_FORMAT: {
    cause:
      'The data was written by another version of Fencepost, in a format that this version ' +
      "can't read.",
    remedy: 'Start the version that wrote the data.',
  },
  DISK_FAILED: {
    cause: 'The server could not write its log to the disk.',
    remedy: 'Check the disk and the kernel log, then restart the server.',
  },
  DISK_FULL: {
    cause: 'The disk has no space left for the log.',
    remedy: 'Free up some space, then restart the server.',
  },
  TOO_MANY_OPEN_FILES: {
    cause:
      "The process's open file limit is too low, or the whole machine has run out of file " +
      'descriptors.',
    remedy: "Raise `ulimit -n` (`LimitNOFILE` in systemd) or the system's `fs.file-max`.",
  },
  NOT_LEADER: {
    cause: 'A node was asked for a snapshot of a partition that it no longer leads.',
    remedy: 'No action is needed, because the new leader sends the snapshot.',
  },
  PEER_PROTOCOL: {
    cause: 'The node has received invalid data on a connection between nodes.',
    remedy: 'Check that only Fencepost nodes connect to the peer port, and compare their versions.',
  },
  PEER_REFUSED: {
    cause: "Two nodes don't accept each other as members of the same cluster.",
    remedy: 'On both nodes, compare the settings named in the message.',
  },
  NOT_ACCEPTED: {
    cause: "Too many of the other nodes reject this node's data, so the server exits with code 64.",
    remedy:
      'Decide which node has the data that you want to keep, and verify that data before you ' +
      "move the other nodes' data folders out of the way.",
  },
  NODE_REMOVED: {
    cause: 'This node was removed from its cluster, so the server exits with code 0.',
    remedy: 'Disable its service, so that it is not started again.',
  },
  PEER_SECRET_MISSING: {
    cause: 'The cluster has nodes on other machines, but this node has no cluster secret.',
    remedy: 'Start every node with the same `--cluster-secret-file`.',
  },
  NO_REPLY: {
    cause: '`FencepostClient` got no reply in time.',
    remedy: 'Check that the server is running, and that the client has the right address.',
  },
} as const satisfies Record<string, ErrorInfo>;

type ErrorCode = keyof typeof errorCodes;

/** An operating error with a stable `code`. `cause` is the underlying error, if any. */
export class FencepostError extends Error {
  override readonly name = 'FencepostError';
  readonly code: ErrorCode;

  constructor(code: ErrorCode, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause });
    this.code = code;
  }
}

/** Several invalid settings. They are kept apart, because a quoted value may contain a line end. */
export class BadOptionsError extends FencepostError {
  readonly problems: readonly string[];

  constructor(problems: readonly string[]) {
    super('BAD_OPTION', problems.join('\n'));
    this.problems = problems;
  }
}

/** Returns the message of a caught value, which may be anything. */
export function messageOf(thrown: unknown): string {
  return thrown instanceof Error ? thrown.message : String(thrown);
}

/**
 * A broken invariant; never thrown for invalid input or a failing disk. Assertions stay on in
 * production: the process logs them and exits, because a lock server that continues from an
 * unexpected state could grant a lock twice. Only those of a running command or of the doctor are
 * caught, because their changes can be undone; see `execution/containment.ts`.
 */
export class AssertionError extends Error {
  override readonly name = 'AssertionError';
}

/** A broken invariant that no rollback repairs. It ends the process wherever it is thrown. */
export class FatalAssertionError extends AssertionError {}

/**
 * Asserts an invariant.
 *
 * @param message the invariant that must hold; must be cheap to build
 * @throws AssertionError if `condition` is false
 */
export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

/** Like `assert`, for the tables of the committed state, which commands and the doctor read. */
export function assertFatal(condition: boolean, message: string): asserts condition {
  if (!condition) throw new FatalAssertionError(message);
}

/** Ends a `switch` over a union. The compiler then reports every kind that has no case. */
export function assertNever(value: never): never {
  throw new AssertionError(`unexpected value: ${JSON.stringify(value)}`);
}

/**
 * Follows all advice to give up the data folder of a cluster node. Without these flags, the node
 * would start as a single node, and grant the cluster's locks again from token 1.
 */
export const restartAdvice =
  'then start the node with --node-id and --peers, so that it copies the data of the other ' +
  'nodes (first check that they have a majority: docs/operate/recover.md#before-you-empty-a-node)';
