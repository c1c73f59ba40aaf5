import { LinkProxy, type LinkProxyOptions, type OpenDirections } from '../harness/link-proxy.ts';
import type { LinkDelay } from '../harness/network.ts';
import { Prng } from '../harness/prng.ts';

/*
 * Runs a proxy in the network namespace of its node. It identifies connecting nodes by their
 * addresses, receives commands over its message channel, and exits when the channel closes.
 */

/** Options of the process, passed as JSON in its first argument. */
export interface LinkProxySetup {
  readonly options: Pick<LinkProxyOptions, 'nodeId' | 'listen' | 'target'>;
  readonly seed: number;
  readonly nodeOfHost: Readonly<Record<string, number>>;
}

/** A command for the running proxy. The reply is always `done`. */
export interface LinkProxyOrder {
  readonly passages: readonly (readonly [nodeId: number, passage: OpenDirections])[];
  /** Null means no delay. */
  readonly slowness: LinkDelay | null;
}

/** `as`: the parent process comes from the same build. */
const setup = JSON.parse(process.argv[2] ?? '{}') as LinkProxySetup;
const proxy = await LinkProxy.open({
  ...setup.options,
  prng: new Prng(setup.seed),
  identify: async (socket) => setup.nodeOfHost[socket.remoteAddress ?? ''],
});
process.on('disconnect', () => process.exit(0));
process.on('message', (order: LinkProxyOrder) => {
  proxy.setPassages(new Map(order.passages));
  proxy.setSlowness(order.slowness ?? undefined);
  process.send?.('done');
});
process.send?.('done');
