import { expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import { decodeControl } from '../../src/cluster/control-message.ts';
import { PeerClocks } from '../../src/cluster/peer-clocks.ts';
import type { NodeState } from '../../src/commands/server/node-state.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

/** Node 1 measures the clock of node 2. */
class Pair {
  nowMs = 0;
  wallMs = Date.UTC(2030, 0, 1);
  peerAheadMs = 0;
  peerState: NodeState = 'up';
  peerVersion = protocolVersions.current;
  readonly inFlight: Buffer[] = [];
  readonly own = this.#create(1, () => this.wallMs);
  readonly #peer = this.#create(2, () => this.wallMs + this.peerAheadMs);

  /** Only the wall clocks advance by the delays, as they do while a machine is suspended. */
  measure({ probeMs = 0, readingMs = 0 } = {}): number | undefined {
    this.own.probe();
    this.#deliverAfter(probeMs);
    this.#deliverAfter(readingMs);
    return this.own.findOffsetMs(2);
  }

  #deliverAfter(delayMs: number): void {
    this.wallMs += delayMs;
    for (const message of this.inFlight.splice(0).map(decodeControl)) {
      if (message.kind === 'clock-probe') this.#peer.answer(message);
      if (message.kind === 'clock-reading') this.own.receive(message);
    }
  }

  #create(nodeId: number, readWallMs: () => number): PeerClocks {
    const sendControl = (_to: number, body: Buffer) => this.inFlight.push(body) > 0;
    const helloOf = () => ({ protocolVersions: { current: this.peerVersion } }) as PeerHello;
    const peers = new Map([1, 2].map((id) => [id, `10.0.0.${id}:17379`]));
    return new PeerClocks(
      { nodeId, readWallMs, sendControl, monotonicMs: () => this.nowMs, onProgress: () => {} },
      { peers, health: { helloOf, stateOf: () => this.peerState } },
    );
  }
}

test.each([0, 1_500, -120_000, 1e12, -1e12])('measures an offset of %d ms', (offsetMs) => {
  const pair = new Pair();
  pair.peerAheadMs = offsetMs;
  expect(pair.measure({ probeMs: 70, readingMs: 70 })).toBe(offsetMs);
});

test('no delay in either direction makes two correct clocks differ', () => {
  const delays = [0, 100, 500, 501, 1_500, 60_000];
  const offsets = delays.flatMap((probeMs) =>
    delays.flatMap((readingMs) => new Pair().measure({ probeMs, readingMs }) ?? []),
  );
  expect(offsets).toHaveLength(6);
  expect(Math.max(...offsets) - Math.min(...offsets)).toBeLessThan(timing.clockOffsetMsMax);
});

test('ignores a round trip during which the clock was set back', () => {
  expect(new Pair().measure({ readingMs: -60_000 })).toBeUndefined();
});

test('keeps an offset through a slow round trip, but not for long', () => {
  const pair = new Pair();
  pair.peerAheadMs = 3_000;
  pair.measure();
  expect(pair.measure({ readingMs: 6_000 })).toBe(3_000);
  pair.nowMs += timing.clockSampleMs;
  expect(pair.own.findOffsetMs(2)).toBeUndefined();
});

test('a peer that is down has no offset', () => {
  const pair = new Pair();
  pair.measure();
  pair.peerState = 'down';
  expect(pair.own.findOffsetMs(2)).toBeUndefined();
});
