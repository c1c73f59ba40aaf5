import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { packStrings } from '../../../src/keyspace/collections/packed.ts';
import { type Lease, NEVER, tokenOf } from '../../../src/keyspace/lease.ts';
import { bulk, error, integer, NULL, type Reply } from '../../../src/resp/reply.ts';
import { pipelineKeys, type StepKind } from '../clients/pipeline-step.ts';
import { type Circumstances, checkCertainty } from './certainty.ts';
import { PipelineChecker } from './pipeline-checker.ts';

const DOWN = error('CLUSTERDOWN no leader');
const UNCERTAIN = error('UNCERTAIN the leader was lost');
const LOST_REPLY = error('ERR the command ran, but its reply is too large');

const calm: Circumstances = {
  waitedMs: limits.leaderWaitMs - 1,
  hasInstalledSnapshot: false,
  isStopping: false,
  spansLogs: false,
};

/** One connection that has sent steps with the ids 1, 2, … */
class History {
  nowMicros = 0;
  readonly checker = new PipelineChecker(() => this.nowMicros);

  constructor(...kinds: readonly (StepKind | 'ephemeral-lock')[]) {
    for (const given of kinds) {
      const isEphemeral = given === 'ephemeral-lock';
      const kind = isEphemeral ? 'lock' : given;
      const id = this.checker.nextId();
      this.checker.sent(1, { id, kind, isEphemeral });
      this.checker.read(id, () => calm);
    }
  }

  put(name: keyof typeof pipelineKeys, value: string): this {
    const lease: Lease = {
      db: 0,
      key: pipelineKeys[name],
      type: name === 'list' ? 'list' : 'string',
      value: name === 'list' ? packStrings([value]) : value,
      token: tokenOf(7),
      expiresAtMs: NEVER,
      serverExpiresAtMs: NEVER,
      grant: '',
    };
    this.checker.committed({ kind: 'put', lease, minted: true });
    return this;
  }

  remove(name: keyof typeof pipelineKeys): this {
    this.checker.committed({ kind: 'delete', db: 0, key: pipelineKeys[name] });
    return this;
  }

  answer(id: number, reply: Reply, datedAtMicros = this.nowMicros): this {
    const span = { datedAtMicros, readAtMicros: this.nowMicros, answeredAtMicros: this.nowMicros };
    this.checker.answered(id, reply, span);
    return this;
  }

  finish(): void {
    this.checker.finish();
  }
}

const twice = 'no command runs twice';
const ran = 'an acknowledged command ran';
const down = 'a command that got LATE or CLUSTERDOWN never runs';
const order = 'the commands of a connection run in order';
const read = 'a read sees the earlier writes of its connection, and no later';
const popped = (...kinds: readonly StepKind[]): History =>
  new History('push', ...kinds).put('list', '1').remove('list');

describe('the pipeline checker', () => {
  test('accepts commands that run once and in order, or not at all', () => {
    new History('get-trail', 'append', 'incr', 'append', 'get-trail', 'large-script', 'append')
      .put('trail', '2;')
      .put('count', '3')
      .answer(1, NULL)
      .answer(2, integer(2))
      .answer(3, UNCERTAIN)
      .answer(4, UNCERTAIN)
      .put('trail', '2;6;')
      .answer(5, bulk('2;'))
      .answer(6, LOST_REPLY)
      .answer(7, DOWN)
      .finish();
    popped('pop').answer(2, bulk('1')).finish();
    popped('wait-pop').answer(2, UNCERTAIN).finish();
  });

  test.each<readonly [string, string, () => unknown]>([
    [
      'a repeated APPEND',
      twice,
      () => new History('append').put('trail', '1;').put('trail', '1;1;'),
    ],
    ['a repeated INCRBY', twice, () => new History('incr').put('count', '1').put('count', '2')],
    [
      'a lock that is granted again after its release',
      twice,
      () => new History('lock', 'unlock').put('lock', '1').remove('lock').put('lock', '1'),
    ],
    ['a reply without an effect', ran, () => new History('append').answer(1, integer(2))],
    [
      'a lost reply without an effect',
      ran,
      () => new History('large-script').answer(1, LOST_REPLY),
    ],
    [
      'an ephemeral grant that is never committed',
      ran,
      () => new History('ephemeral-lock').answer(1, integer(7)).finish(),
    ],
    [
      'CLUSTERDOWN after the effect',
      down,
      () => new History('incr').put('count', '1').answer(1, DOWN),
    ],
    [
      'an effect after CLUSTERDOWN',
      down,
      () => new History('incr').answer(1, DOWN).put('count', '1'),
    ],
    [
      'a refusal of a command that ran',
      'a refused command has no effect',
      () => new History('set-nx').put('flag', '1').answer(1, NULL),
    ],
    [
      'swapped writes',
      order,
      () => new History('incr', 'append').put('trail', '2;').put('count', '1'),
    ],
    [
      'a write that runs after a later read',
      order,
      () => new History('incr', 'get-count').answer(1, UNCERTAIN).answer(2, NULL).put('count', '1'),
    ],
    [
      'a pop that takes the element of a later push',
      order,
      () => new History('pop', 'push').put('list', '2').remove('list').answer(1, bulk('2')),
    ],
    [
      'a read of a later write',
      read,
      () => new History('get-trail', 'append').put('trail', '2;').answer(1, bulk('2;')),
    ],
    [
      'a read that misses an earlier write',
      read,
      () => new History('append', 'get-trail').put('trail', '1;').answer(2, NULL),
    ],
    [
      'a refusal because of a later write',
      read,
      () => new History('set-nx', 'set-nx').put('flag', '2').answer(1, NULL),
    ],
    [
      'a wrong reply',
      'a command gets its real reply',
      () => new History('incr').put('count', '1').answer(1, integer(2)),
    ],
    [
      'an element that is popped but not delivered',
      'no popped element is lost',
      () => popped('wait-pop').answer(2, NULL).finish(),
    ],
    [
      'an element that is delivered twice',
      'a queue delivers an element once',
      () => popped('pop', 'pop').answer(2, bulk('1')).answer(3, bulk('1')),
    ],
    [
      'a small reply that is reported as lost',
      'only documented errors occur',
      () => new History('incr').put('count', '1').answer(1, LOST_REPLY),
    ],
  ])('rejects %s', (_, invariant, play) => {
    expect(play).toThrow(invariant);
  });

  test('accepts an ephemeral grant that a power failure undoes', () => {
    const history = new History('ephemeral-lock').answer(1, integer(7));
    history.checker.powerLost();
    expect(() => history.finish()).not.toThrow();
  });

  test('rejects a wrong ephemeral reply although a power failure follows its commit', () => {
    const history = new History('ephemeral-lock').answer(1, integer(8)).put('lock', '1');
    history.checker.powerLost();
    expect(() => history.finish()).toThrow('a command gets its real reply');
  });

  test('rejects an ephemeral grant that was lost before the power failure', () => {
    const history = new History('ephemeral-lock').answer(1, integer(7));
    history.checker.sent(2, { id: history.checker.nextId(), kind: 'incr' });
    history.put('count', '2').checker.powerLost();
    expect(() => history.finish()).toThrow(ran);
  });

  test("accepts a refusal for a holder from the node's pause, but not from before it", () => {
    const refuse = (pausedAtMicros: number) => () => {
      const history = new History('set-nx', 'append').put('flag', '1');
      history.nowMicros = 2_000_000;
      history.remove('flag').put('trail', '2;');
      history.nowMicros = 4_000_000;
      history.checker.sent(2, { id: history.checker.nextId(), kind: 'set-nx' });
      history.answer(3, NULL, pausedAtMicros);
    };
    expect(refuse(1_000_000)).not.toThrow();
    expect(refuse(3_000_000)).toThrow('a read sees the earlier writes');
  });

  test("gives a pause's date to no other reply, and keeps the order of a connection", () => {
    const stale = 'a read sees the earlier writes';
    const afterRemoval = (connectionId: number, kind: StepKind) => () => {
      const history = new History('set-nx', 'exec').put('flag', '1');
      history.nowMicros = 2_000_000;
      history.remove('flag').put('trail', '2;');
      history.nowMicros = 4_000_000;
      history.checker.sent(connectionId, { id: history.checker.nextId(), kind });
      history.answer(3, NULL, 1_000_000);
    };
    expect(afterRemoval(2, 'set-nx')).not.toThrow();
    expect(afterRemoval(2, 'get-trail')).toThrow(stale);
    expect(afterRemoval(1, 'set-nx')).toThrow(stale);
  });

  test('lets a node that has installed a snapshot repeat an acquisition, but only in order', () => {
    const history = new History('lock', 'incr');
    history.checker.read(1, () => ({ ...calm, hasInstalledSnapshot: true }));
    history.put('lock', '1').put('lock', '1').put('count', '2');
    expect(() => history.put('lock', '1')).toThrow(order);
  });

  test('lets a node that needed a snapshot repeat an acquisition, but no other write', () => {
    const history = new History('incr', 'lock');
    for (const id of [1, 2])
      history.checker.read(id, () => ({ ...calm, hasInstalledSnapshot: true }));
    history.put('count', '1').put('lock', '2').put('lock', '2');
    expect(() => history.put('count', '2')).toThrow(twice);
  });
});

describe.each([UNCERTAIN, error('UNBLOCKED the leader was lost')])('$text', (reply) => {
  test('is a violation without a documented cause', () => {
    expect(() => checkCertainty(['INCR', 'k'], reply, calm)).toThrow('the documented cases');
  });

  test.each([
    { waitedMs: limits.leaderWaitMs },
    { hasInstalledSnapshot: true },
    { isStopping: true },
    { spansLogs: true },
  ])('is accepted with %j', (cause) => {
    expect(() => checkCertainty(['INCR', 'k'], reply, { ...calm, ...cause })).not.toThrow();
  });
});
