/*
 * Loaded into a server with `node --import`. A data folder stores the addresses of its cluster, but
 * tests must use ports that are free. So the nodes believe that node N has the peer port N, and
 * this file replaces it with the Nth port in the variable PEER_PORTS.
 */
import { Server, Socket } from 'node:net';

const ports = process.env.PEER_PORTS.split(',').map(Number);

for (const [prototype, name] of [
  [Server.prototype, 'listen'],
  [Socket.prototype, 'connect'],
]) {
  const original = prototype[name];
  prototype[name] = function (...args) {
    // `net.connect` passes its arguments on as an array.
    const list = Array.isArray(args[0]) ? args[0] : args;
    const [first] = list;
    if (typeof first === 'number') list[0] = ports[first - 1] ?? first;
    else list[0] = { ...first, port: ports[first.port - 1] ?? first.port };
    return original.apply(this, args);
  };
}
