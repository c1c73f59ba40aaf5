import { channel } from 'node:diagnostics_channel';
import type { LossReason } from './errors.ts';

/** What subscribers of the diagnostics channels get. */
export interface LockEvent {
  readonly name: string;
  readonly owner: string;
  /** Missing for `wait`, because the client doesn't hold the lock yet. */
  readonly token?: number;
  /** How long the step took; for `lose` and `release`, how long the lock was held. */
  readonly durationMs?: number;
  /** Only for `lose`. */
  readonly reason?: LossReason;
}

/** Channels of `node:diagnostics_channel`, from which any metrics library can read. */
const channels = {
  wait: channel('fencepost:wait'),
  acquire: channel('fencepost:acquire'),
  extend: channel('fencepost:extend'),
  lose: channel('fencepost:lose'),
  release: channel('fencepost:release'),
};

export function publish(kind: keyof typeof channels, event: LockEvent): void {
  channels[kind].publish(event);
}
