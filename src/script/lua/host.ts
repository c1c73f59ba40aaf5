import type { ByteString } from '../../base/byte-string.ts';
import type { ErrorReply, Reply } from '../../resp/reply.ts';

/**
 * The parts of the server that a running script can access. It can't access anything else, such as
 * the file system.
 */
export interface ScriptHost {
  /**
   * Runs a command for `redis.call`. The name and the arguments are in `args`, which is not empty.
   * Returns an error reply if the command fails, and never throws.
   */
  call(args: readonly ByteString[]): Reply;
  /**
   * Returns whether the user may run a command (`redis.acl_check_cmd`); undefined if it doesn't
   * exist.
   */
  mayRun(args: readonly ByteString[]): boolean | undefined;
  /** Returns the SHA-1 of `bytes` as 40 lower-case hexadecimal digits (`redis.sha1hex`). */
  sha1Hex(bytes: ByteString): ByteString;
  /** Returns a random integer below 2^48 to seed `math.random`. */
  randomSeed(): number;
  /** Reads a monotonic clock for `os.clock`. The simulator supplies its own. */
  micros(): number;
  /** Reports that the script needs something that Fencepost lacks, even if the script continues. */
  noteRefusal(refusal: ErrorReply): void;
  /** Writes a log line for `redis.log`. Levels: 0 debug, 1 verbose, 2 notice, 3 warning. */
  log(level: number, message: ByteString): void;
  /**
   * Called by `redis.setresp` to set the RESP version that determines the types of later replies.
   */
  setProtocol(protocol: 2 | 3): void;
  /** The value of `redis.REDIS_VERSION`. */
  readonly redisVersion: ByteString;
}

/** Limits for one run; see `limits.script…Max`. */
export interface ScriptLimits {
  readonly bytesMax: number;
  readonly depthMax: number;
}
