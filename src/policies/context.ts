import type { Caller, KeyContext } from '../commands/context.ts';
import type { Raft } from '../raft/raft.ts';

/** A partition that this node leads. `PartitionContext` implements this for the policies. */
export interface PolicyContext extends KeyContext {
  readonly nodeId: number;
  readonly partition: {
    readonly ready: boolean;
    readonly raft: Raft;
    readonly monotonicMs: number;
  };
  enter(caller: Caller, db: number, within: 'dry-run', id: '', nodeId: 0, hasWaited: false): this;
  leave(): void;
}
