import { createRoute, OpenAPIHono, z } from '@hono/zod-openapi';
import { decodeText, encodeText, isBinary } from '../base/lossless-text.ts';
import { lockInfoOf } from '../client/lock-info.ts';
import { addFrequentRoute } from './fields.ts';
import { findProblem, Problem, problemOf, respond } from './problem.ts';
import { json, query } from './schemas.ts';
import type { App, Env } from './types.ts';

/*
 * The lock API of Kahuna (github.com/kahunakv/kahuna), for clients that were written for it. Every
 * response has the status 200, and its `type` says what happened.
 */

const types = {
  locked: 0,
  busy: 1,
  extended: 2,
  unlocked: 3,
  found: 4,
  invalid: 100,
  retry: 101,
  missing: 102,
  otherOwner: 103,
} as const;

const Request = z
  .object({
    resource: z.string().min(1).openapi({ example: 'backup' }),
    owner: z.base64().optional().openapi({ example: 'd29ya2VyLTE=' }),
    lockId: z.base64().optional().openapi({ description: 'The owner, from older clients' }),
    expiresMs: z.number().min(0).default(0).openapi({ example: 30_000 }),
    durability: z
      .union([z.literal(0), z.literal(1)])
      .default(1)
      .openapi({ description: '0: ephemeral, 1: persistent' }),
    consistency: z.int().optional().openapi({ description: 'From older clients; has no effect' }),
  })
  .openapi('KahunaRequest');

const Response = z
  .object({
    type: z.int().openapi({
      description:
        '0: locked, 1: busy, 2: extended, 3: unlocked, 4: found, 100: invalid input, ' +
        '101: try again, 102: no such lock, 103: another owner',
    }),
    fencingToken: z.int(),
    detail: z.string().optional().openapi({ description: 'Why the input is invalid' }),
    owner: z.base64().optional(),
    expires: z
      .object({ n: z.int(), l: z.int().openapi({ description: 'Unix time in ms' }), c: z.int() })
      .optional(),
  })
  .openapi('KahunaResponse');

type Result = z.infer<typeof Response>;

interface Call {
  readonly call: Env['Variables']['call'];
  readonly resource: string;
  /** The forms in which the owner can be stored. New locks get the first. */
  readonly owners: readonly string[];
  readonly expiresMs: number;
  /** `EPHEMERAL`, or nothing. */
  readonly options: readonly string[];
  /** Returns the time that TIME would. */
  readonly unixMs: () => number;
}

/** The routes by the last part of their path. */
const actions: Readonly<Record<string, (call: Call) => Promise<Result>>> = {
  'try-lock': async ({ call, resource, owners: [owner = ''], expiresMs, options }) => {
    const token = await call('KLOCK', resource, owner, expiresMs, ...options);
    return token === null ? resultOf(types.busy) : resultOf(types.locked, Number(token));
  },
  'try-extend': async ({ call, resource, owners, expiresMs, options }) => {
    for (const owner of owners) {
      const token = await call('KEXTEND', resource, owner, expiresMs, ...options);
      if (token !== null) return resultOf(types.extended, Number(token));
    }
    return await notHeld({ call, resource });
  },
  'try-unlock': async ({ call, resource, owners, options }) => {
    for (const owner of owners) {
      const count = await call('KUNLOCK', resource, owner, ...options);
      if (count === 1) return resultOf(types.unlocked);
    }
    return await notHeld({ call, resource });
  },
  'get-info': async ({ call, resource, unixMs }) => {
    const lock = lockInfoOf(await call('KGET', resource), resource);
    if (lock === null) return resultOf(types.missing);
    const { owner, token, ttlMs } = lock;
    const expiresAtMs = ttlMs < 0 ? Number.MAX_SAFE_INTEGER : unixMs() + ttlMs;
    return {
      ...resultOf(types.found, token),
      owner: encodeOwner(owner ?? ''),
      expires: { n: 0, l: expiresAtMs, c: 0 },
    };
  },
};

export function addKahunaRoutes(app: App, unixMs: () => number): void {
  const kahuna = new OpenAPIHono<Env>({ defaultHook: app.defaultHook ?? (() => {}) });
  kahuna.onError((failure, c) => respond(c, resultOfFailure(failure), 200));
  for (const [name, action] of Object.entries(actions)) {
    const route = createRoute({
      method: 'post',
      path: `/v1/locks/${name}`,
      summary: `Kahuna: ${name}`,
      request: { query, body: { required: true, content: json(Request) } },
      responses: {
        200: { description: 'The result', content: json(Response) },
        401: problemOf('The client has to log in'),
      },
    });
    addFrequentRoute(kahuna, route, async (c) => {
      const { resource, owner, lockId, expiresMs, durability } = c.req.valid('json');
      const encoded = owner ?? lockId ?? '';
      if (lockId && lockId !== encoded)
        throw new Problem(400, 'owner and lockId differ; send only one of them');
      if (encoded === '' && name !== 'get-info') throw new Problem(400, 'the owner is missing');
      const result = await action({
        call: c.get('call'),
        resource,
        owners: ownersOf(encoded),
        expiresMs: Math.ceil(expiresMs),
        options: durability === 0 ? ['EPHEMERAL'] : [],
        unixMs,
      });
      return c.json(result, 200);
    });
  }
  app.route('/', kahuna);
}

function resultOf(type: number, fencingToken = 0): Result {
  return { type, fencingToken };
}

async function notHeld({ call, resource }: Pick<Call, 'call' | 'resource'>): Promise<Result> {
  return resultOf((await call('KGET', resource)) === null ? types.missing : types.otherOwner);
}

/**
 * All four requests may be repeated, also if their outcome is unknown (504): an owner that holds
 * the lock keeps its token, and only its own lease is extended or released.
 *
 * @throws Error if the client has to log in, or if only a bug can cause the failure
 */
function resultOfFailure(failure: Error): Result {
  const problem = findProblem(failure);
  if (problem === undefined || [401, 500].includes(problem.status)) throw failure;
  if ([503, 504, 507].includes(problem.status)) return resultOf(types.retry);
  return { ...resultOf(types.invalid), detail: problem.message };
}

/**
 * This API stores an owner that isn't text in base64, after this prefix. Stored locks and nodes of
 * other versions depend on it.
 */
const binaryPrefix = 'base64:';

/** A client of the Redis protocol may have stored the bytes themselves. */
function ownersOf(base64: string): readonly string[] {
  const stored = decodeOwner(base64);
  const raw = decodeText(Buffer.from(base64, 'base64'));
  return raw !== stored && encodeOwner(raw) === encodeOwner(stored) ? [stored, raw] : [stored];
}

function decodeOwner(base64: string): string {
  const bytes = Buffer.from(base64, 'base64');
  const text = decodeText(bytes);
  const isText = !isBinary(text) && !text.startsWith(binaryPrefix);
  return isText ? text : `${binaryPrefix}${bytes.toString('base64')}`;
}

function encodeOwner(owner: string): string {
  const rest = owner.slice(binaryPrefix.length);
  const isEncoded = owner.startsWith(binaryPrefix) && decodeOwner(rest) === owner;
  return isEncoded ? rest : encodeText(owner).toString('base64');
}
