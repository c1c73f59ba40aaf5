import { limits } from '../../src/base/limits.ts';
import { wakeMark } from '../../src/base/wake-channel.ts';
import { FreezingCluster } from '../harness/freezing-cluster.ts';
import { plainReply } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import { stateOf, take, talk } from '../routing/wire.ts';
import { assertSame } from './story-checks.ts';

/** The rules of `QUEUE` and `FINAL` whose breach only costs time, or needs rare circumstances. */
export const queueStories = {
  'a waiter further back repeats its command later': keepPace,
  'a place outlasts its due repetition by three seconds': lapse,
  'a last try ends its place': () => endPlace('KLOCK k a 60000'),
  'a final release ends its place': () => endPlace('KUNLOCK k a FINAL 0'),
  'an offer wakes its owner': wakeOwner,
  'twenty dead waiters cost one offer': dropDeadWaiters,
  'a listener that answers keeps its place': spareLiveWaiter,
  'a new term wakes all listeners': wakeAfterFailover,
  'a ticket from before a restore is replaced': replaceTicket,
  'a release with a token spares a later lease': spareLaterLease,
  'a late final release applies': releaseLate,
  'a minimum hold counts from the grant': keepFromGrant,
  'a minimum hold outlasts the memory of its owner': keepForgotten,
  'a place past the limit gets an error': exceedLimit,
  'a node of the last release prevents places': meetLastRelease,
} as const;

const queue = (owner: string, rest = '0'): string => `KLOCK k ${owner} 60000 QUEUE ${rest}`;
const notified = (owner: string): string => queue(owner, `0 NOTIFY ${wakeMark}${owner}`);

/** `holder` has the lock `k`, and node 1 leads. */
class Stage {
  readonly cluster: SmallCluster;
  readonly token: string;

  constructor(cluster = new SmallCluster()) {
    this.cluster = cluster.lead(1).run(100);
    this.token = this.ask(queue('holder'));
  }

  ask(line: string, nodeId = 2): string {
    const answer = this.cluster.node(nodeId).open().say(line);
    this.cluster.settle();
    return `${plainReply(answer)}`;
  }

  /** Returns a function that returns the last message since its previous call. */
  listen(owner: string): () => string | undefined {
    const client = this.cluster.node(3).open();
    talk(client, `SUBSCRIBE ${wakeMark}${owner}`);
    this.cluster.run(50);
    return () => /wake:\w+ \$\d+ ?(\w*)$/.exec(take(client))?.[1];
  }

  expect(state: string): void {
    assertSame(stateOf(this.cluster, 'k'), state);
  }
}

function keepPace(): void {
  const stage = new Stage();
  const paces = [...'abc'].map((owner) => stage.ask(notified(owner)).split(',')[0]);
  assertSame(paces.join(), '250,500,750');
}

function lapse(): void {
  const stage = new Stage();
  stage.ask(queue('a'));
  stage.cluster.run(2_900);
  stage.expect('holder +1');
  stage.cluster.run(200);
  stage.expect('holder +0');
}

function endPlace(line: string): void {
  const stage = new Stage();
  stage.ask(queue('a'));
  stage.ask(line);
  stage.expect('holder +0');
}

function wakeOwner(): void {
  const stage = new Stage();
  const heard = stage.listen('a');
  stage.ask(notified('a'));
  stage.ask('KUNLOCK k holder');
  assertSame(heard(), 'a');
}

function dropDeadWaiters(): void {
  const stage = new Stage();
  for (let at = 0; at < 20; at += 1) stage.ask(notified(`dead${at}`));
  stage.ask('KLOCK k live 60000 WAIT 30000');
  stage.ask('KUNLOCK k holder');
  stage.cluster.run(2_500);
  stage.expect('live +0');
}

function spareLiveWaiter(): void {
  const stage = new Stage();
  const heard = stage.listen('live');
  for (const owner of ['dead', 'live']) stage.ask(notified(owner));
  stage.ask('KLOCK k later 60000 WAIT 30000');
  stage.ask('KUNLOCK k holder');
  stage.cluster.run(1_200);
  if (heard() === 'live') stage.ask(notified('live'));
  stage.cluster.run(1_200);
  stage.expect('live +1');
}

function wakeAfterFailover(): void {
  const stage = new Stage();
  const heard = stage.listen('a');
  stage.cluster.lead(2);
  assertSame(heard(), '');
}

function replaceTicket(): void {
  const stage = new Stage();
  stage.ask(queue('a', '999-1-0'));
  stage.ask(queue('b'));
  stage.ask('KUNLOCK k holder');
  stage.expect('a +1');
}

function spareLaterLease(): void {
  const stage = new Stage();
  stage.ask('KFORCE k');
  stage.ask(queue('holder'));
  stage.ask(`KUNLOCK k holder FINAL ${stage.token}`);
  stage.expect('holder +0');
  stage.ask('KUNLOCK k holder FINAL 0');
  stage.expect('free');
}

function releaseLate(): void {
  const cluster = new FreezingCluster();
  const stage = new Stage(cluster);
  const delayed = cluster.node(3).open();
  cluster.freeze(3);
  cluster.run(3_000);
  stage.ask('KEXTEND k holder 60000');
  cluster.run(100);
  cluster.resume(3, () => delayed.say(`KUNLOCK k holder FINAL ${stage.token}`));
  cluster.run(1_500);
  stage.expect('free');
}

function keepFromGrant(): void {
  const stage = new Stage();
  stage.cluster.run(1_000);
  stage.ask(`KUNLOCK k holder FINAL ${stage.token} KEEP 5000`);
  stage.ask('KEXTEND k holder 60000');
  assertSame(stage.ask('PTTL k'), '4000');
}

function keepForgotten(): void {
  const stage = new Stage();
  stage.ask(`KUNLOCK k holder FINAL ${stage.token} KEEP 5000`);
  stage.cluster.node(1).partition(1).policies.endedOwners.expire(Number.MAX_SAFE_INTEGER);
  stage.ask(queue('holder'));
  assertSame(stage.ask('PTTL k'), '5000');
}

function exceedLimit(): void {
  const stage = new Stage();
  const { placeCountMax } = limits;
  Object.assign(limits, { placeCountMax: 1 });
  try {
    stage.ask(queue('a'));
    assertSame(stage.ask(queue('b')).split(':')[0], 'ERR too many clients are waiting');
  } finally {
    Object.assign(limits, { placeCountMax });
  }
}

function meetLastRelease(): void {
  const stage = new Stage();
  stage.cluster.lastReleaseIds.add(3);
  stage.ask(queue('a'));
  stage.expect('holder +0');
}
