import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { Work } from '../../src/commands/connection/work.ts';
import { deletedAccount, UNLIMITED } from '../../src/commands/users/users.ts';
import {
  decodeRequest,
  decodeResponse,
  decodeRollAnswer,
  encodeRequest,
  encodeResponse,
  encodeRollAnswer,
  isRollAnswer,
  type PeerRequest,
  type ResponseBody,
} from '../../src/execution/forwarding-protocol.ts';
import { decodeEffects, encodeEffects, findReceipts } from '../../src/keyspace/effect.ts';
import { decodeReceipts, encodeReceipts } from '../../src/partition/receipts.ts';
import type { Reply } from '../../src/resp/reply.ts';
import { collectGarbage } from '../harness/garbage.ts';
import { seedOf } from '../seed.ts';

fc.configureGlobal({ seed: seedOf() });

const text = fc.string({
  unit: fc.integer({ min: 0, max: 255 }).map((at) => String.fromCharCode(at)),
});
const count = fc.maxSafeNat();
const db = fc.nat({ max: limits.databaseCount - 1 });
const protocol = fc.constantFrom<2 | 3>(2, 3);
const args = fc.array(text, { minLength: 1 });
const command = fc.record({ db, args });

const caller = fc.record({
  peerAddress: text.map((address) => address.replaceAll('@', '')),
  name: text.map((name) => name.slice(0, limits.forwardedNameBytesMax)),
  account: fc.oneof(
    text.map(deletedAccount),
    text.map((name) => ({ ...UNLIMITED, name })),
  ),
  protocol,
  noTouch: fc.boolean(),
  usesRedlockPort: fc.boolean(),
  author: text,
});

const work: fc.Arbitrary<Work> = fc.oneof(
  fc.record({ kind: fc.constant('command' as const), caller, db, requestId: text, args }),
  fc.record({
    kind: fc.constant('transaction' as const),
    caller,
    watchId: count,
    watchedCount: count,
    watched: fc.array(fc.record({ db, key: text, sinceIndex: count })),
    queue: fc.array(command),
  }),
  fc.record({ kind: fc.constant('watch' as const), watchId: count, db, keys: fc.array(text) }),
  fc.record({ kind: fc.constant('unwatch' as const), watchId: count }),
  fc.constant<Work>({ kind: 'read-index' }),
);

const ticket = fc.record({ term: count, sequence: count, sinceMs: count });

const request: fc.Arbitrary<PeerRequest> = fc
  .record({
    startId: text,
    id: fc.constant(100_001),
    partition: count,
    term: count,
    isSlow: fc.boolean(),
    waitedMs: fc.constantFrom(0, 200, 30_000, 3_600_000),
    scriptsIndex: count,
    sequence: fc.record({
      previousId: fc.nat(100_000),
      oldestId: fc.nat(100_001),
      isBarrier: fc.boolean(),
    }),
    ticket: fc.option(ticket, { nil: undefined }),
    work,
  })
  .map((each) => (each.work.kind === 'command' ? each : { ...each, ticket: undefined }));

const { reply } = fc.letrec<{ reply: Reply }>((tie) => ({
  reply: fc.oneof(
    { depthSize: 'small', withCrossShrink: true },
    fc.record({ kind: fc.constantFrom('simple', 'error'), text }) as fc.Arbitrary<Reply>,
    fc.record({ kind: fc.constant('bulk' as const), value: text }),
    fc.record({ kind: fc.constant('integer' as const), value: fc.maxSafeInteger() }),
    fc.record({
      kind: fc.constant('integer' as const),
      value: fc.bigInt({ min: 2n ** 53n, max: 2n ** 80n }),
    }),
    fc.constantFrom<Reply>({ kind: 'null' }, { kind: 'null-array' }, { kind: 'none' }),
    fc.record({ kind: fc.constant('boolean' as const), value: fc.boolean() }),
    fc.record({ kind: fc.constant('double' as const), value: fc.double() }),
    fc.record({ kind: fc.constant('big-number' as const), digits: text }),
    fc.record({ kind: fc.constant('verbatim' as const), format: text, value: text }),
    fc.record({
      kind: fc.constantFrom('array', 'set', 'push'),
      items: fc.array(tie('reply')),
    }) as fc.Arbitrary<Reply>,
    fc.record({
      kind: fc.constantFrom('map', 'pairs'),
      entries: fc.array(fc.tuple(tie('reply'), tie('reply'))),
    }) as fc.Arbitrary<Reply>,
  ),
}));

const answer: fc.Arbitrary<ResponseBody> = fc.oneof(
  fc.record({
    kind: fc.constant('done' as const),
    reply,
    micros: count,
    scriptsIndex: count,
    sinceIndex: count,
  }),
  fc.record({ kind: fc.constant('refused' as const), term: count, leader: count }),
  fc.constantFrom<ResponseBody>(
    { kind: 'lost' },
    { kind: 'forgotten' },
    { kind: 'returned' },
    { kind: 'delayed' },
  ),
  fc.record({ kind: fc.constant('parked' as const), ticket }),
);
const response = fc.record({ startId: text, id: count, partition: count, answer });

test('a decoded request equals the encoded one', async () => {
  await fc.assert(
    fc.property(request, (each) => {
      expect(decodeRequest(encodeRequest(each))).toEqual(each);
    }),
  );
});

test('a request has the bytes that a node of 0.5.0 expects, and its own are understood', () => {
  const barrier: PeerRequest = {
    startId: 'a',
    id: 7,
    partition: 1,
    term: 2,
    isSlow: false,
    waitedMs: 0,
    scriptsIndex: 3,
    sequence: { previousId: 6, oldestId: 5, isBarrier: true },
    ticket: undefined,
    work: { kind: 'read-index' },
  };
  expect(encodeRequest(barrier).toString('hex')).toBe('01610701020403010207');
  // A wait changes only flags that earlier releases ignore.
  expect(encodeRequest({ ...barrier, waitedMs: 1e9 }).toString('hex')).toBe('0161070102e403010207');
  expect(decodeRequest(Buffer.from('01610701020e03010207', 'hex'))).toEqual(barrier);
});

test('a log entry keeps its effects and its receipts', async () => {
  const ids = fc.uniqueArray(count, { minLength: 1 }).map((all) => all.sort((a, b) => a - b));
  const kept = fc.option(
    reply.filter(({ kind }) => kind !== 'none'),
    { nil: undefined },
  );
  await fc.assert(
    fc.property(ids, kept, count, (all, reply, scriptsIndex) => {
      const receipts = ['one', 'other'].flatMap((startId) =>
        all.map((id) => ({ startId, id, reply, scriptsIndex })),
      );
      const effects = [{ kind: 'flush', db: 1 }] as const;
      const payload = encodeEffects(effects, encodeReceipts(receipts));
      expect(decodeEffects(payload)).toEqual(effects);
      expect(decodeReceipts(findReceipts(payload) ?? Buffer.alloc(0))).toEqual(receipts);
    }),
  );
});

test('a decoded response equals the encoded one', async () => {
  await fc.assert(
    fc.property(response, (each) => {
      expect(decodeResponse(encodeResponse(each))).toEqual(each);
    }),
  );
});

test('a late request and the answer to a roll call keep their indexes and dates', async () => {
  const late = [
    { id: 7, sinceIndex: 2 ** 40, hasHungUp: true },
    { id: 8, sinceIndex: 1, hasHungUp: false, datedMicros: 2 ** 48 },
  ];
  const date = fc.option(fc.nat(), { nil: undefined });
  const answer = {
    startId: 'start',
    id: 2 ** 50,
    sentMicros: 2 ** 49,
    partitions: [{ oldestId: 5, late }],
  };
  const bytes = encodeRollAnswer(answer);
  expect([isRollAnswer(bytes), decodeRollAnswer(bytes)]).toEqual([true, answer]);
  await fc.assert(
    fc.property(request, fc.nat(), fc.boolean(), date, (each, sinceIndex, isGone, datedMicros) => {
      const late = { sinceIndex, datedMicros, hasHungUp: isGone && 'caller' in each.work };
      const body = encodeRequest({ ...each, startId: 'start', late });
      expect([isRollAnswer(body), decodeRequest(body).late]).toEqual([false, late]);
    }),
  );
});

test('a truncated request or response, or one with trailing bytes, is rejected', async () => {
  await fc.assert(
    fc.property(request, response, fc.nat(), (one, other, at) => {
      for (const [bytes, decode] of [
        [encodeRequest(one), decodeRequest],
        [encodeResponse(other), decodeResponse],
      ] as const) {
        const damaged = expect.objectContaining({ code: 'DATA_DAMAGED' });
        expect(() => decode(bytes.subarray(0, at % bytes.length))).toThrow(damaged);
        expect(() => decode(Buffer.concat([bytes, Buffer.of(0)]))).toThrow(damaged);
      }
    }),
  );
});

test('random bytes are rejected with DATA_DAMAGED', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 64 }), (bytes) => {
      for (const decode of [decodeRequest, decodeResponse, decodeRollAnswer]) {
        try {
          decode(Buffer.from(bytes));
        } catch (failure) {
          expect(failure).toMatchObject({ code: 'DATA_DAMAGED' });
        }
      }
    }),
  );
});

test('deeply nested replies are decoded without recursion', () => {
  let nested: Reply = { kind: 'integer', value: 1 };
  for (let depth = 0; depth < 50_000; depth += 1) nested = { kind: 'array', items: [nested] };
  const answered = {
    kind: 'done',
    reply: nested,
    micros: 0,
    sinceIndex: 0,
    scriptsIndex: 0,
  } as const;
  const bytes = encodeResponse({ startId: '', id: 1, partition: 1, answer: answered });
  const decoded = decodeResponse(bytes).answer;
  let inner = decoded.kind === 'done' ? decoded.reply : undefined;
  while (inner?.kind === 'array') inner = inner.items[0];
  expect(inner).toEqual({ kind: 'integer', value: 1 });
});

test('one large message does not enlarge the encoders permanently', async () => {
  const value = 'v'.repeat(limits.valueBytesMax);
  const large = Array.from({ length: 64 }, () => value);
  const encoders = [
    () => encodeEffects(large.map((message) => ({ kind: 'publish', channel: '', message }))),
    () => {
      const work: Work = { kind: 'watch', watchId: 1, db: 0, keys: large };
      return encodeRequest({
        startId: '',
        id: 1,
        partition: 1,
        term: 1,
        sequence: { previousId: 0, oldestId: 1, isBarrier: false },
        ticket: undefined,
        isSlow: false,
        waitedMs: 0,
        scriptsIndex: 0,
        work,
      });
    },
    () => {
      const items = large.map((text): Reply => ({ kind: 'bulk', value: text }));
      const answer: ResponseBody = {
        kind: 'done',
        micros: 0,
        sinceIndex: 0,
        scriptsIndex: 0,
        reply: { kind: 'array', items },
      };
      return encodeResponse({ startId: '', id: 1, partition: 1, answer });
    },
  ];
  const heldBytes = async (): Promise<number> => {
    collectGarbage();
    // V8 frees array buffers in the background.
    await new Promise((resolve) => setImmediate(resolve));
    collectGarbage();
    return process.memoryUsage().arrayBuffers;
  };
  // Encode in a separate function, so that no stack frame keeps the result alive.
  const lengthOf = (encode: () => Buffer): number => encode().length;
  const before = await heldBytes();
  for (const encode of encoders) {
    expect(lengthOf(encode)).toBeGreaterThan(large.length * value.length);
  }
  expect((await heldBytes()) - before).toBeLessThan(3 * limits.encoderBytesKeptMax);
});
