import { Listener, type ListenerOptions, listenOnPorts } from '../../src/server/listener.ts';

export async function openListener(options: ListenerOptions): Promise<Listener> {
  return new Listener(options, await listenOnPorts(options));
}
