import type { LateBetween } from './lateness.ts';

/** The period from the start of a fault until the cluster has recovered. */
export interface Disturbance {
  readonly fromMs: number;
  readonly toMs: number;
}

/**
 * How late a lease may expire without any fault. An idle leader advances log time about once per
 * second. An election stops log time for two election timeouts of up to a second each, and
 * leadership may be transferred back afterwards (design/time.md). The rest is a margin for busy
 * machines.
 */
const calmLateMs = 6_000;

/** Allows a lease to expire late by the total time that faults were active while it was held. */
export function lateBetween(disturbances: readonly Disturbance[]): LateBetween {
  return (fromMs, toMs) =>
    disturbances.reduce((sum, disturbance) => {
      const overlapMs = Math.min(toMs, disturbance.toMs) - Math.max(fromMs, disturbance.fromMs);
      return sum + Math.max(0, overlapMs);
    }, calmLateMs);
}
