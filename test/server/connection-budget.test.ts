import { EventEmitter } from 'node:events';
import { expect, test } from 'vitest';
import { ConnectionBudget, type PortBudget } from '../../src/server/connection-budget.ts';

/** Accepts connections until the port is refused one. */
function fill(port: PortBudget, isLocal = false): EventEmitter[] {
  const sockets: EventEmitter[] = [];
  while (port.makeRoom(isLocal)) {
    const socket = new EventEmitter();
    sockets.push(socket);
    port.add(socket);
  }
  return sockets;
}

function twoPorts() {
  const budget = new ConnectionBudget(() => 20);
  const [http, clients] = [budget.addPort(), budget.addPort(2)];
  http.keptCount = 5;
  clients.keptCount = 8;
  return { http, clients };
}

test('a port takes everything except what the others keep', () => {
  const { http, clients } = twoPorts();
  const sockets = fill(clients);
  expect(sockets).toHaveLength(15);
  expect(fill(clients, true)).toHaveLength(2);
  expect(fill(http, true)).toHaveLength(5);
  for (const socket of sockets.splice(0, 3)) socket.emit('close');
  expect(fill(http)).toHaveLength(1);
});

test('a burst takes spare connections only down to what their port keeps', () => {
  const { http, clients } = twoPorts();
  const idle = fill(http);
  expect(idle).toHaveLength(12);
  const destroyed: EventEmitter[] = [];
  http.closeSpare = () => destroyed.push(...idle.splice(0, 1)) > 0;
  // As with real sockets, the events come after the burst.
  expect(fill(clients)).toHaveLength(15);
  for (const socket of destroyed) socket.emit('close');
  expect([http.count, idle.length]).toEqual([5, 5]);
});

test('a port can keep more connections only while the budget has room', () => {
  const { http, clients } = twoPorts();
  const [socket] = fill(clients);
  expect(http.keep(6)).toBe(false);
  socket?.emit('close');
  expect(http.keep(6)).toBe(true);
  expect(clients.makeRoom()).toBe(false);
  expect(http.keep(5)).toBe(true);
  expect(clients.makeRoom()).toBe(true);
});
