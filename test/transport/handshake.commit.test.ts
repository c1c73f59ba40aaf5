import { randomBytes } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { FencepostError } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import type { VersionRange } from '../../src/base/versions.ts';
import {
  AcceptorHandshake,
  type AcceptorOptions,
  DiallerHandshake,
  encodeRefusal,
  encodeRefusalFrame,
  type HandshakeOptions,
  type HandshakeStep,
  isSameProof,
  type ProofParts,
  proofOf,
} from '../../src/transport/handshake.ts';
import { runs } from './message-arbitrary.ts';
import { helloOf, secret } from './transport-node.ts';

const dialler = (changes: Partial<HandshakeOptions> = {}) =>
  new DiallerHandshake({
    secret,
    hello: () => helloOf(1),
    instance: 'one',
    nonce: randomBytes(32),
    ...changes,
  });

const acceptor = (changes: Partial<AcceptorOptions> = {}) =>
  new AcceptorHandshake({
    secret,
    hello: () => helloOf(2),
    instance: 'two',
    nonce: randomBytes(32),
    check: () => undefined,
    ...changes,
  });

/** Passes frames between both sides until one of them sends nothing. */
function converse(
  left: DiallerHandshake,
  right: AcceptorHandshake,
): { readonly dialled?: HandshakeStep; readonly accepted?: HandshakeStep } {
  let dialled: HandshakeStep | undefined;
  let accepted: HandshakeStep | undefined;
  let next: Buffer | undefined = left.start();
  while (next !== undefined) {
    accepted = right.receive(next);
    const answer = sentBy(accepted);
    if (answer === undefined) break;
    dialled = left.receive(answer);
    next = sentBy(dialled);
  }
  return {
    ...(dialled === undefined ? {} : { dialled }),
    ...(accepted === undefined ? {} : { accepted }),
  };
}

function sentBy(step: HandshakeStep): Buffer | undefined {
  return step.kind === 'invalid' ? undefined : step.send;
}

function mustSend(step: HandshakeStep): Buffer {
  const sent = sentBy(step);
  if (sent === undefined) throw new Error(`${step.kind} sends nothing`);
  return sent;
}

const codeOf = (step: HandshakeStep | undefined) =>
  step?.kind === 'refused' ? step.refusal.code : step?.kind;
const isProven = (step: HandshakeStep | undefined) =>
  step?.kind === 'refused' && step.refusal.proven;

describe('a handshake', () => {
  test('identifies both nodes if they have the same secret', () => {
    const { dialled, accepted } = converse(dialler(), acceptor());
    expect(dialled).toMatchObject({
      kind: 'done',
      peer: { hello: helloOf(2), instance: 'two' },
    });
    expect(accepted).toMatchObject({
      kind: 'done',
      peer: { hello: helloOf(1), instance: 'one' },
    });
  });

  test.each([undefined, 0, 2 ** 52])('transfers the state of an empty node (%s)', (tokensAbove) => {
    const state = { claim: 'c1'.repeat(16), mayFound: true, founding: 'f0'.repeat(16) };
    const hello = helloOf(1, { waiting: { ...state, tokensAbove } });
    const { accepted } = converse(dialler({ hello: () => hello }), acceptor());
    expect(accepted).toMatchObject({ kind: 'done', peer: { hello } });
  });

  test.each([
    ['a node id', { nodeId: 2 ** 32 }],
    ['an incarnation', { incarnation: limits.incarnationMax + 1 }],
  ])('is invalid with %s that no replica can have', (_, changes) => {
    const hello = helloOf(1, changes);
    expect(() => converse(dialler({ hello: () => hello }), acceptor())).toThrow(
      /^hello with node id /,
    );
  });

  test('fails with an unexpected node at the dialled address', () => {
    const [expected, mistaken] = [dialler({ expectedNodeId: 2 }), dialler({ expectedNodeId: 5 })];
    expect(codeOf(converse(expected, acceptor()).accepted)).toBe('done');
    const { dialled } = converse(mistaken, acceptor());
    expect(dialled).toMatchObject({
      refusal: { code: 'other-node', text: expect.stringContaining('expected node 5') },
    });
    // A node that dials itself must not be reported as a duplicate node id.
    const itself = { hello: () => helloOf(2), instance: 'two', expectedNodeId: 5 };
    expect(codeOf(converse(dialler(itself), acceptor()).dialled)).toBe('other-node');
  });

  test('fails with another secret before `check` is called', () => {
    const check = () => {
      throw new Error('a stranger is checked');
    };
    const strange = Buffer.from('another secret');
    const { dialled, accepted } = converse(dialler({ secret: strange }), acceptor({ check }));
    expect([codeOf(dialled), codeOf(accepted)]).toEqual(['secret', 'secret']);
    expect(isProven(dialled)).toBe(false);
  });

  test.each<[string, VersionRange, VersionRange]>([
    ['the dialler is newer', { oldest: 4, current: 6 }, { oldest: 3, current: 5 }],
    ['the acceptor is newer', { oldest: 4, current: 4 }, { oldest: 4, current: 7 }],
  ])('succeeds if both support a common protocol version: %s', (_, ours, theirs) => {
    const hello = helloOf(1, { protocolVersions: ours });
    const peer = helloOf(2, { protocolVersions: theirs });
    const { dialled, accepted } = converse(
      dialler({ hello: () => hello }),
      acceptor({ hello: () => peer }),
    );
    expect(dialled).toMatchObject({ kind: 'done', peer: { hello: peer } });
    expect(accepted).toMatchObject({ kind: 'done', peer: { hello } });
  });

  test('fails without a common protocol version before a hello is sent', () => {
    const hello = helloOf(1, { protocolVersions: { oldest: 96, current: 97 } });
    const peer = helloOf(2, { protocolVersions: { oldest: 94, current: 95 } });
    const { dialled, accepted } = converse(
      dialler({ hello: () => hello }),
      acceptor({ hello: () => peer }),
    );
    expect([codeOf(dialled), codeOf(accepted)]).toEqual(['protocol-version', 'protocol-version']);
    expect(dialled).toMatchObject({
      refusal: {
        text: 'no common protocol version: this node supports 94 to 95, the other node 96 to 97',
      },
    });
  });

  test('transfers the reason with a proof if the acceptor refuses it', () => {
    const text = 'node 1 was here before';
    const refusal = { code: 'USED_INCARNATION', text, usedIncarnation: 7 };
    const { dialled, accepted } = converse(dialler(), acceptor({ check: () => refusal }));
    expect(dialled).toMatchObject({ kind: 'refused', refusal: { ...refusal, proven: true } });
    expect(codeOf(accepted)).toBe('USED_INCARNATION');
  });

  test('does not accept a forged refusal as proven', () => {
    const left = dialler();
    left.receive(mustSend(acceptor().receive(left.start())));
    const refusal = encodeRefusal({ code: 'REMOVED', text: 'go away' });
    for (const proof of [Buffer.alloc(0), randomBytes(32)]) {
      const step = left.receive(encodeRefusalFrame(refusal, proof));
      expect(codeOf(step)).toBe('REMOVED');
      expect(isProven(step)).toBe(false);
    }
  });

  test('does not accept a refusal as proven if it was changed in transit', () => {
    const left = dialler();
    const right = acceptor({ check: () => ({ code: 'STALE', text: 'once' }) });
    const claim = mustSend(left.receive(mustSend(right.receive(left.start()))));
    const refusal = mustSend(right.receive(claim));
    refusal.write('REPEL', refusal.indexOf('STALE'));
    const step = left.receive(refusal);
    expect([codeOf(step), isProven(step)]).toEqual(['REPEL', false]);
  });

  test('cannot be replayed to either side', () => {
    const nonce = randomBytes(32);
    const left = dialler({ nonce });
    const right = acceptor();
    const greeting = left.start();
    const answer = mustSend(right.receive(greeting));
    const claim = mustSend(left.receive(answer));
    const welcome = mustSend(right.receive(claim));

    const attacked = acceptor();
    attacked.receive(greeting);
    expect(codeOf(attacked.receive(claim))).toBe('secret');

    const deceived = dialler();
    deceived.receive(answer);
    expect(codeOf(deceived.receive(welcome))).toBe('secret');
  });

  test('fails if the peer reflects the frames', () => {
    const left = dialler();
    expect(left.receive(left.start())).toMatchObject({ kind: 'invalid' });

    // The attacker sends its own greeting, and then reflects our hello. The reflected proof is for
    // the wrong direction.
    const cunning = dialler();
    const claim = mustSend(cunning.receive(mustSend(acceptor().receive(cunning.start()))));
    expect(codeOf(cunning.receive(claim))).toBe('secret');
  });

  test('fails with a proof created for another connection', () => {
    // An attacker without the secret dials the victim, and forwards its greeting to another
    // dialler.
    const victim = acceptor();
    const node = dialler();
    const challenge = mustSend(victim.receive(dialler().start()));
    const claim = mustSend(node.receive(challenge));
    expect(codeOf(victim.receive(claim))).toBe('secret');
  });

  test('is invalid if frames arrive in the wrong order', () => {
    const left = dialler();
    const right = acceptor();
    const greeting = left.start();
    const answer = mustSend(right.receive(greeting));
    const claim = mustSend(left.receive(answer));
    expect(acceptor().receive(claim).kind).toBe('invalid');
    expect(right.receive(greeting).kind).toBe('invalid');
    expect(left.receive(answer).kind).toBe('invalid');
  });

  test('fails if any byte is changed in transit', async () => {
    await fc.assert(
      fc.property(
        fc.constantFrom('greeting', 'answer', 'claim', 'welcome'),
        fc.nat(),
        fc.integer({ min: 1, max: 255 }),
        (changed, place, change) => {
          const alter = (name: string, frame: Buffer) => {
            if (name !== changed) return frame;
            const at = place % frame.length;
            const altered = Buffer.from(frame);
            altered[at] = (altered[at] ?? 0) ^ change;
            return altered;
          };
          expect(succeeds(alter)).toBe(false);
        },
      ),
      runs,
    );
    expect(succeeds((_name, frame) => frame)).toBe(true);
  });
});

describe('a proof', () => {
  const parts: ProofParts = {
    purpose: 'dialler',
    diallerGreeting: Buffer.from('one'),
    acceptorGreeting: Buffer.from('two'),
    diallerHello: Buffer.from('three'),
    answer: Buffer.from('four'),
  };

  test.each<Partial<ProofParts>>([
    { purpose: 'acceptor' },
    { purpose: 'refusal' },
    { diallerGreeting: Buffer.from('on') },
    { acceptorGreeting: Buffer.from('tow') },
    { diallerHello: Buffer.from('threefour'), answer: Buffer.alloc(0) },
    { answer: Buffer.from('five') },
    { diallerGreeting: Buffer.from('two'), acceptorGreeting: Buffer.from('one') },
  ])('changes with each of its parts: %j', (change) => {
    const proof = proofOf(secret, parts);
    expect(isSameProof(proof, proofOf(secret, { ...parts }))).toBe(true);
    expect(isSameProof(proof, proofOf(secret, { ...parts, ...change }))).toBe(false);
    expect(isSameProof(proof, proofOf(Buffer.from('other'), parts))).toBe(false);
  });
});

/** Returns whether the handshake succeeds if `alter` changes the frames in transit. */
function succeeds(alter: (name: string, frame: Buffer) => Buffer): boolean {
  const left = dialler();
  const right = acceptor();
  try {
    const greeting = right.receive(alter('greeting', left.start()));
    if (greeting.kind !== 'answer') return false;
    const answer = left.receive(alter('answer', greeting.send));
    if (answer.kind !== 'answer') return false;
    const claim = right.receive(alter('claim', answer.send));
    if (claim.kind !== 'done') return false;
    return left.receive(alter('welcome', mustSend(claim))).kind === 'done';
  } catch (failure) {
    if (failure instanceof FencepostError) return false;
    throw failure;
  }
}
