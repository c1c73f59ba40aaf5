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
    cause: 'A setting, or a file that it names, is invalid or contradicts the data folder.',
    remedy: 'Correct the setting named in the message.',
  },
  ADDRESS_IN_USE: {
    cause: 'Another process is already listening on the address.',
    remedy: 'Stop that process, or choose another `--port` or `--peer-port`.',
  },
  ADDRESS_UNAVAILABLE: {
    cause: "The address can't be resolved or isn't local, or the port requires privileges.",
    remedy: 'Correct `--host`, `--peer-host` or `--peers`, or choose a port above 1023.',
  },
  DATA_FOLDER_IN_USE: {
    cause: 'Another process has the data folder open.',
    remedy: 'Stop that process, or choose another folder with `--data`.',
  },
  DATA_FOLDER_UNUSABLE: {
    cause: "The data folder is incomplete, can't be read or written, or was deleted.",
    remedy: 'Check its path and permissions, and follow the advice in the message.',
  },
  DATA_DAMAGED: {
    cause: 'Acknowledged data in the log or the state is missing or corrupt.',
    remedy: 'On a single node, run `fencepost repair`. A cluster node copies its data from peers.',
  },
  DATA_ROLLED_BACK: {
    cause: 'A cluster node lacks data that it had acknowledged, as after a restored snapshot.',
    remedy: 'None: the node sets its data aside, and copies that of its peers.',
  },
  DATA_FORMAT: {
    cause: "The data was written by a version whose format this version can't read.",
    remedy: 'Start the version that wrote the data.',
  },
  DISK_FAILED: {
    cause: 'A write or sync of the log failed.',
    remedy: 'Check the disk and the kernel log, then restart the server.',
  },
  DISK_FULL: {
    cause: 'The disk has no space left for the log.',
    remedy: 'Free up some space, then restart the server.',
  },
  TOO_MANY_OPEN_FILES: {
    cause: 'The limit of open files is too low for a server, or the system has reached its own.',
    remedy: "Raise `ulimit -n` (`LimitNOFILE` in systemd) or the system's `fs.file-max`.",
  },
  NOT_LEADER: {
    cause: 'A replica was asked for a snapshot, but it no longer leads its partition.',
    remedy: 'No action is needed: the new leader sends the snapshot.',
  },
  PEER_PROTOCOL: {
    cause: 'A connection between nodes carried invalid data.',
    remedy: 'Check that only Fencepost nodes connect to the peer port, and compare their versions.',
  },
  PEER_REFUSED: {
    cause: "Two nodes don't accept each other as members of the same cluster.",
    remedy: 'On both nodes, compare the settings named in the message.',
  },
  NOT_ACCEPTED: {
    cause: 'No majority of the nodes can accept the data of this one. The server exits with 64.',
    remedy: 'Decide which data should continue, and move the other folders aside.',
  },
  NODE_REMOVED: {
    cause: 'The cluster has removed this node. The server exits with code 0.',
    remedy: 'Disable its service, so that it is not started again.',
  },
  PEER_SECRET_MISSING: {
    cause: 'A node has peers on other machines, but no cluster secret.',
    remedy: 'Start every node with the same `--cluster-secret-file`.',
  },
  NO_REPLY: {
    cause: '`FencepostClient` got no reply in time.',
    remedy: 'Check that the server is running, and the address that the client uses.',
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
  'then start the node with --node-id and --peers, so that it copies the data of the other nodes';
