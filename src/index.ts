/** The package's export `fencepost/client`. It must not load any code of the server. */
export { FencepostError } from './base/errors.ts';
export { displayText, encodeText } from './base/lossless-text.ts';
export { type AcquireOptions, type ClientOptions, FencepostClient } from './client/client.ts';
export type { LockEvent } from './client/diagnostics.ts';
export type { ElectionOptions, ObserveOptions } from './client/election.ts';
export {
  ClusterDownError,
  LockLostError,
  LockTimeoutError,
  type LossReason,
  ReplyError,
  UncertainError,
} from './client/errors.ts';
export type { Lock } from './client/lock.ts';
export type { HolderInfo, LockInfo } from './client/lock-info.ts';
export type { IoredisConnection } from './client/options/ioredis-options.ts';
export type { NodeOptions } from './client/options/settings.ts';
export { type Outcome, outcomeOf } from './client/outcomes.ts';
export type { Handover, TakeOverOptions } from './client/terms.ts';
