/**
 * The ways in which a lease ends, as `KHISTORY` reports them.
 *
 *   released   by the holder's connection, or by a request that has checked the owner
 *   deleted    by a client with another name, host or user
 *   removed    by another connection, which may belong to the holder's pool or to another client
 *   expired    without a release
 *   kept       until the planned end of a minimum hold
 *   forced     by KFORCE
 *   replaced   by another owner
 *   flushed    by FLUSHALL or FLUSHDB
 */
export const leaseEnds = [
  'released',
  'deleted',
  'removed',
  'expired',
  'kept',
  'forced',
  'replaced',
  'flushed',
] as const;

export type LeaseEnd = (typeof leaseEnds)[number];
