/*
 * Loaded into a server with `node --import`, for tests that a busy machine must not disturb. No
 * setting changes these timeouts, so this file changes them in the build that is about to start.
 *
 * Replicas give a silent leader 5 s instead of half a second, so leadership only changes when it is
 * transferred. A transfer to a node that has just stopped now takes as long to be aborted, so
 * requests wait longer for a leader, too, and their node keeps their connections open.
 */
import assert from 'node:assert';
import { pathToFileURL } from 'node:url';

const load = (file) => import(new URL(`../dist/${file}`, pathToFileURL(process.argv[1])));

function change(constants, values) {
  for (const name of Object.keys(values)) assert(name in constants, `${name} no longer exists`);
  Object.assign(constants, values);
}

const { limits } = await load('base/limits.js');
change(limits, { leaderWaitMs: 25_000, drainMs: 10_000, peerTimeoutMs: 15_000 });
// Earlier releases don't derive this time from `leaderWaitMs`.
if ('strandedMs' in limits) limits.strandedMs = 25_000;

// The earliest releases keep these constants in another file.
const { timing } = await load('base/timing.js').catch(() => load('node/clock.js'));
const usualTicks = timing.electionTimeoutTicks;
const isRelease = 'diskStallTicks' in timing;
const disk = isRelease ? { diskStallTicks: 300 } : { diskStallMs: 15_000, diskSlowMs: 15_000 };
change(timing, { electionTimeoutTicks: 100, ...disk });
// In earlier releases, `leaderWaitMs` is this limit too.
if ('lateMs' in timing) timing.lateMs = 25_000;

// A replica that knows no leader, as in a new cluster, starts an election after the usual time.
const { Raft } = await load('raft/raft.js');
const { nodeOf } = await load('raft/types.js');
// Closed connections start no election either.
Raft.prototype.suspectLeader = () => undefined;
const { tick } = Raft.prototype;
const ticksWithoutLeader = new WeakMap();
Raft.prototype.tick = function (...args) {
  const ticks = this.leader === 0 ? (ticksWithoutLeader.get(this) ?? 0) + 1 : 0;
  const isDue = ticks >= usualTicks * nodeOf(this.self);
  ticksWithoutLeader.set(this, isDue ? 0 : ticks);
  if (isDue) this.campaign();
  return tick.apply(this, args);
};
