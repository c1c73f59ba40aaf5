import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Prng } from '../../src/base/prng.ts';
import type { PeerRequest } from '../../src/execution/forwarding-protocol.ts';
import { Lane } from '../../src/execution/lane.ts';
import { commandsOf, NOT_REPORTED, type Work } from '../../src/execution/work.ts';
import { OK } from '../../src/resp/reply.ts';
import { StillClock, turnBy } from '../scheduler/turn-clock.ts';
import { seedOf } from '../seed.ts';

const longMicros = 5 * limits.turnMicrosMax;
const short = ['GET', 'k'];
const long = ['EVAL', 'while true do end', '0'];

function commandOf(args: string[], requestId = ''): Work {
  return { kind: 'command', caller: NOT_REPORTED, db: 0, requestId, args };
}

/** A lane that receives requests from connections with one-letter names. */
function laneOf({ hasSequence = true, evalMicros = longMicros } = {}) {
  const clock = new StillClock();
  const turn = turnBy(clock);
  const state = { isBlocked: false, hasSequence };
  const names = [''];
  const lastIds = new Map<string, number>();
  const ran: PeerRequest[] = [];
  const lane = new Lane({
    turn,
    isBlocked: () => state.isBlocked,
    run: (request) => {
      const calls = commandsOf(request.work);
      const micros = calls[0]?.args[0] === 'EVAL' ? evalMicros : 1;
      turn.readClock();
      clock.micros += micros;
      turn.readClock();
      turn.runTimes.note(calls, micros, OK);
      ran.push(request);
    },
  });
  const send = (name: string, work: Work, isSlow = false): void => {
    const id = names.push(name) - 1;
    const link = { previousId: lastIds.get(name) ?? 0, oldestId: 1, isFence: false };
    const sequence = state.hasSequence ? link : undefined;
    lastIds.set(name, id);
    lane.add(
      { startId: 'a', id, partition: 1, term: 1, isSlow, scriptsIndex: 0, sequence, work },
      0,
    );
  };
  /** Returns the connections of the requests that have run in a turn. */
  const endTurn = (): string => {
    const { length } = ran;
    lane.resume();
    turn.runWaiting();
    turn.next();
    clock.micros += longMicros;
    return ran.slice(length).reduce((text, { id }) => text + names[id], '');
  };
  return { turn, lane, state, names, ran, send, endTurn };
}

test("a connection's long requests do not delay those of other connections", () => {
  const { send, endTurn } = laneOf();
  for (let count = 0; count < 100; count += 1) send('x', commandOf(long));
  send('x', commandOf(short));
  for (const name of 'aba') send(name, commandOf(short));
  expect([endTurn(), endTurn()]).toEqual(['x', 'abax']);
  for (const name of 'xc') send(name, commandOf(short));
  expect(endTurn()).toBe('cx');
});

test('many connections with the same long script do not delay the others', () => {
  const { send, endTurn } = laneOf();
  for (const name of 'uvwxyz') send(name, commandOf(long));
  send('a', commandOf(short));
  expect([endTurn(), endTurn(), endTurn()]).toEqual(['u', 'av', 'w']);
});

test('many connections with new long scripts do not delay the clients of this node', () => {
  const { turn, send, endTurn } = laneOf();
  for (let count = 0; count < 9; count += 1) send(`${count}`, commandOf(['EVAL', `${count}`, '0']));
  expect(endTurn()).toBe('0');
  let hasRun = false;
  const work = (): void => {
    hasRun = true;
  };
  turn.enqueue({ isQueued: false, work });
  expect([endTurn(), hasRun]).toEqual(['1', true]);
});

test('requests that are only somewhat slow use whole turns, once one has shown that', () => {
  const { send, endTurn } = laneOf({ evalMicros: limits.turnMicrosMax / 4 });
  for (let count = 0; count < 12; count += 1) send('x', commandOf(long));
  expect([1, 2, 3].map(endTurn)).toEqual(['xxxx', 'x', 'xxxx']);
});

test('the end of a wait does not overtake its request', () => {
  const { send, endTurn } = laneOf();
  for (let count = 0; count < 3; count += 1) send('x', commandOf(long));
  send('x', commandOf(['KLOCK', 'k', 'me', '1', 'WAIT', '1'], 'id'));
  expect(endTurn()).toBe('x');
  send('E', { kind: 'end-wait', requestId: 'id', db: 0, keys: ['k'] });
  expect([1, 2, 3, 4].map(endTurn).join('')).toBe('xxxE');
});

test('requests of protocol 10 keep their order, because their connections are unknown', () => {
  const { send, endTurn } = laneOf({ hasSequence: false });
  for (const name of 'xx') send(name, commandOf(long));
  send('a', commandOf(short));
  expect([1, 2, 3].map(endTurn)).toEqual(['x', 'x', 'a']);
});

test('a dropped request runs again before the later ones of its connection', () => {
  const { lane, ran, send, endTurn } = laneOf();
  send('x', commandOf(long));
  send('x', commandOf(short));
  lane.resume();
  for (const dropped of ran.splice(0)) lane.retry(dropped, 0);
  for (let count = 0; count < 3; count += 1) endTurn();
  expect(ran.map(({ id }) => id)).toEqual([1, 2]);
});

test('requests that have waited too long are taken from their chains', () => {
  const { lane, send, endTurn } = laneOf();
  for (const name of 'xxy') send(name, commandOf(long));
  expect(endTurn()).toBe('x');
  expect(lane.takeLate(limits.leaderWaitMs - 1)).toEqual([]);
  expect(lane.takeLate(limits.leaderWaitMs).map(({ id }) => id)).toEqual([2, 3]);
  expect([lane.size, endTurn()]).toEqual([0, '']);
});

test('each request runs once, and those of a connection run in order', () => {
  const prng = new Prng(seedOf());
  for (let round = 0; round < 200; round += 1) {
    const { lane, state, names, ran, send, endTurn } = laneOf();
    for (let step = 0; step < 100; step += 1) {
      if (prng.oneIn(4)) endTurn();
      else if (prng.oneIn(10)) state.isBlocked = prng.oneIn(2);
      else if (prng.oneIn(100)) state.hasSequence = !state.hasSequence;
      else send(prng.pick([...'abcd']), commandOf(prng.oneIn(4) ? long : short));
    }
    state.isBlocked = false;
    for (let count = 0; count < 200; count += 1) endTurn();
    expect(lane.size).toBe(0);
    for (const name of 'abcd') {
      const sent = names.flatMap((each, id) => (each === name ? [id] : []));
      expect(ran.map(({ id }) => id).filter((id) => names[id] === name)).toEqual(sent);
    }
  }
});
