import type { AsyncResource } from 'node:async_hooks';
import { channel } from 'node:diagnostics_channel';
import type { LossReason } from './errors.ts';
import type { Outcome } from './outcomes.ts';

/** What subscribers of the diagnostics channels get. */
export interface LockEvent {
  readonly name: string;
  readonly owner: string;
  /** Missing for `wait` and `fail`, because the client doesn't hold the lock. */
  readonly token?: number;
  /** How long the step took; for `lose` and `release`, how long the lock was held. */
  readonly durationMs?: number;
  /** Only for `lose`. */
  readonly reason?: LossReason;
  /** Only for `fail`, which ends every acquisition that gets no lock. */
  readonly outcome?: Outcome;
}

/** Channels of `node:diagnostics_channel`, from which any metrics library can read. */
const channels = {
  wait: channel('fencepost:wait'),
  acquire: channel('fencepost:acquire'),
  fail: channel('fencepost:fail'),
  extend: channel('fencepost:extend'),
  lose: channel('fencepost:lose'),
  release: channel('fencepost:release'),
};

export type LockEventKind = keyof typeof channels;

/** @param context that of the caller, if a reply, a timer or another caller causes the event */
export function publish(kind: LockEventKind, event: LockEvent, context?: AsyncResource): void {
  const channel = channels[kind];
  if (!channel.hasSubscribers) return;
  if (context === undefined) channel.publish(event);
  else context.runInAsyncScope(() => channel.publish(event));
}
