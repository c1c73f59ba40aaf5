/** Intervals and timeouts of the node's timer. */
export const timing = {
  tickMs: 50,
  /**
   * Followers start an election if the leader is silent for 0.5 s to 0.8 s (thesis 9.3).
   */
  electionTimeoutTicks: 10,
  /** Three heartbeats fit into an election timeout, so two may be lost. */
  heartbeatTicks: 3,
  /** A follower that no commit needs gets its entries at this interval. */
  batchMs: 4,
  /** Leases expire at most this much later while requests wait; see `Horizon`. */
  expiryDelayMsMax: 3_000,
  /** A longer gap between two turns is a pause of the process, and counts only as this long. */
  pauseMs: 300,
  /**
   * If its node has paused or had no leader for `longPauseMs`, a command is late once it has waited
   * this long. RedLock.net gives up after a second, and leaves its connection open.
   */
  lateMs: 900,
  /** Overload and throttling cause shorter gaps between two turns, and must cause no error. */
  longPauseMs: 600,
  /** Ticks between checks of whether log time must advance in an idle partition. */
  timeEntryTicks: 20,
  /** Partition 0 of a cluster appends an entry at every so many of these checks. */
  probeChecks: 4,
  /** A write that takes this long is logged. */
  diskWarnMs: 1_000,
  /** A disk that completes no write for this long is stalled. */
  diskStallMs: 2_000,
  /** A disk is slow if its writes take this long, and so many times as long as the majority's. */
  diskSlowMs: 200,
  diskSlowFactor: 4,
  /** That difference must last this long, so that the other nodes can write and report too. */
  diskSuspectMs: 1_500,
  /** A slow write is remembered for one or two such periods. */
  diskPeriodMs: 3_000,
  /** Interval between the checks of a node's health. */
  healthMs: 250,
  /** A replica lags if it lacks an entry that was committed this long ago. */
  lagMs: 2_000,
  /** It has recovered once it has the entries that were committed this long ago. */
  caughtUpMs: 500,
  /** Ticks between checks of members and leaders. */
  maintenanceTicks: 20,
  /** A request to a peer that a client waits for is repeated after this time. */
  controlRetryMs: 250,
  /** A node that has sent nothing for this long may be down. */
  silentMs: 1_000,
  /** A node of a replaced cluster that calls again after this time has ignored its successor. */
  oldNodeStopMs: 1_000,
  /** Such a node counts as running for this long after a call, because it may be restarting. */
  oldNodeSilentMs: 30_000,
  /** After a start, a node usually accepts clients within this time. */
  acceptMs: 1_000,
  /** A node must be reachable for this long before leadership returns to it. */
  steadyMs: 3_000,
  /** The longest that a node waits for a partition that it keeps losing (`probation.ts`). */
  steadyMsMax: 600_000,
  /** Longer than it takes until a node has restarted and leads again. */
  leaderReturnMs: 10_000,
  /** A wall clock that is further from the median of the nodes' clocks counts as wrong. */
  clockOffsetMsMax: 1_000,
  /** A longer round trip measures a peer's clock too inexactly for that. */
  clockRoundTripMsMax: 500,
  /** A correction of the wall clock ignores smaller changes, so that expiries are steady. */
  clockJitterMs: 20,
  /** A measurement of a peer's clock counts for this long. */
  clockSampleMs: 5_000,
  /**
   * A peer's message that is this early proves a suspension. With the allowance for a second of
   * drift, that reveals each suspension of `lateMs`.
   */
  suspensionMs: 700,
  /** A waiter with `QUEUE` has this long to claim its turn (`execution/places.ts`). */
  offerMs: 2_000,
  /** The lease of such an offer, which ends it if the leader fails. */
  offerLeaseMs: 3_000,
  /** A place lapses this long after its repetition was due. */
  placeGraceMs: 3_000,
  /**
   * A waiter repeats its command after `stepMs` for each rank, and after `ms` at the latest. Both
   * grow by `msPerWait` in a crowded partition, up to `msMax`.
   */
  notifiedPace: { stepMs: 250, ms: 5_000, msPerWait: 4, msMax: 60_000 },
  pollingPace: { stepMs: 5, ms: 1_000, msPerWait: 0.5, msMax: 1_000 },
  /** Interval at which a node creates the file `original` again (`recovery/folder-mark.ts`). */
  markRenewalMs: 5_000,
} as const;
