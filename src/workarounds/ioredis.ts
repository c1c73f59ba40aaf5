/*
 * Versions: ioredis as a Sentinel client. No fixed version is known; the tests use 6.2.0.
 * Shown by: compat/discovery/discovery.foreign.test.ts,
 *   test/system/clients/sentinel.nightly.test.ts
 * Tested in: test/server/discovery.test.ts
 */

/**
 * The delay of `+switch-master`. ioredis closes for good if the message arrives while it asks a
 * Sentinel for the master. After a crash, it does that just when the election ends.
 */
export const switchDelayMs = 1_000;
