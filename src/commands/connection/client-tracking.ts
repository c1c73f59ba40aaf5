import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import {
  bulk,
  bulks,
  type ErrorReply,
  error,
  integer,
  map,
  OK,
  ownError,
  type Reply,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import { type Command, type CommandInfo, NO_KEYS, word } from '../command.ts';
import type { ServerPort, TrackingMode } from '../context.ts';

/*
 * Client-side caching (redis.io/docs/latest/develop/reference/client-side-caching). These commands
 * only check and set the mode of the connection; `server/tracking.ts` sends the invalidations.
 */

/** Receives the invalidations of clients that use RESP2. */
export const invalidationChannel = '__redis__:invalidate';

const common = {
  inOutage: 'setup',
  flags: ['noscript', 'loading', 'stale'],
  keys: NO_KEYS,
  group: 'connection',
  complexity: 'O(1)',
} satisfies Partial<CommandInfo>;

/** redis.io/commands/client-tracking */
export const clientTracking: Command = {
  ...common,
  name: 'client|tracking',
  arity: -3,
  since: '6.0.0',
  summary: 'Sets whether the connection is notified when keys change that it may have cached.',
  arguments: [
    { name: 'status', type: 'oneof', arguments: ['ON', 'OFF'].map(word) },
    { name: 'client-id', type: 'integer', token: 'REDIRECT', optional: true },
    { name: 'prefix', type: 'string', token: 'PREFIX', optional: true, multiple: true },
    ...['BCAST', 'OPTIN', 'OPTOUT', 'NOLOOP'].map((each) => ({ ...word(each), optional: true })),
  ],
  runs: 'session',
  execute: ({ session, server }, [, , status = '', ...args]): Reply => {
    const options = parseOptions(args, server);
    if ('kind' in options) return options;
    switch (asciiUpper(status)) {
      case 'ON': {
        const refusal = findRefusal(options, session.tracking);
        if (refusal !== undefined) return refusal;
        server.tracking.setMode(session, modeOf(options, session.tracking));
        return OK;
      }
      case 'OFF':
        server.tracking.setMode(session, undefined);
        return OK;
      default:
        return SYNTAX_ERROR;
    }
  },
};

interface Options {
  redirect: number;
  /** `BCAST`, `OPTIN`, `OPTOUT` and `NOLOOP`, if given. */
  readonly words: Set<ByteString>;
  readonly prefixes: ByteString[];
}

const optionWords: ReadonlySet<ByteString> = new Set(['BCAST', 'OPTIN', 'OPTOUT', 'NOLOOP']);

function parseOptions(
  args: readonly ByteString[],
  { sessions }: Pick<ServerPort, 'sessions'>,
): Options | ErrorReply {
  const options: Options = { redirect: 0, words: new Set(), prefixes: [] };
  for (let at = 0; at < args.length; at += 1) {
    const name = asciiUpper(args[at] ?? '');
    const value = args[at + 1];
    if (optionWords.has(name)) {
      options.words.add(name);
    } else if (name === 'PREFIX' && value !== undefined) {
      options.prefixes.push(value);
      at += 1;
    } else if (name === 'REDIRECT' && value !== undefined) {
      if (options.redirect !== 0) {
        return error('ERR A client can only redirect to a single other client');
      }
      const id = parseInteger(value);
      if (id === undefined) return NOT_AN_INTEGER;
      if (sessions.find(Number(id)) === undefined) {
        return error('ERR The client ID you want redirect to does not exist');
      }
      options.redirect = Number(id);
      at += 1;
    } else {
      return SYNTAX_ERROR;
    }
  }
  return options;
}

/** Returns an error if the options contradict each other or the current mode. */
function findRefusal(
  { words, prefixes }: Options,
  current: TrackingMode | undefined,
): ErrorReply | undefined {
  const isBroadcast = words.has('BCAST');
  const optIn = words.has('OPTIN');
  const optOut = words.has('OPTOUT');
  if (!isBroadcast && prefixes.length > 0) {
    return error('ERR PREFIX option requires BCAST mode to be enabled');
  }
  if (current !== undefined && current.isBroadcast !== isBroadcast) {
    return mustDisableFirst('BCAST mode on/off');
  }
  if (isBroadcast && (optIn || optOut)) {
    return error('ERR OPTIN and OPTOUT are not compatible with BCAST');
  }
  if (optIn && optOut) {
    return error("ERR You can't specify both OPTIN mode and OPTOUT mode");
  }
  if ((optIn && current?.optOut === true) || (optOut && current?.optIn === true)) {
    return mustDisableFirst('OPTIN/OPTOUT mode');
  }
  return findPrefixProblem(prefixes, current?.prefixes ?? new Set());
}

function mustDisableFirst(subject: string): ErrorReply {
  return error(
    `ERR You can't switch ${subject} before disabling tracking for this client, and then ` +
      're-enabling it with a different mode.',
  );
}

function findPrefixProblem(
  prefixes: readonly ByteString[],
  existing: ReadonlySet<ByteString>,
): ErrorReply | undefined {
  const bytesMax = limits.trackedPrefixBytesMax;
  const countMax = limits.trackedPrefixCountMax;
  if (prefixes.length + existing.size > countMax) {
    return ownError('count', `ERR a connection can have at most ${countMax} prefixes`);
  }
  for (const [at, prefix] of prefixes.entries()) {
    if (prefix.length > bytesMax)
      return ownError('size', `ERR a prefix can have at most ${bytesMax} bytes`);
    const own = [...existing].sort().find((each) => overlap(each, prefix));
    if (own !== undefined) return overlapError(prefix, 'an existing prefix', own);
    const other = prefixes.slice(at + 1).find((each) => overlap(each, prefix));
    if (other !== undefined) return overlapError(prefix, 'another provided prefix', other);
  }
  return undefined;
}

function overlap(one: ByteString, other: ByteString): boolean {
  return one.startsWith(other) || other.startsWith(one);
}

function overlapError(prefix: ByteString, what: string, other: ByteString): ErrorReply {
  return error(
    `ERR Prefix '${prefix}' overlaps with ${what} '${other}'. ` +
      'Prefixes for a single client must not overlap.',
  );
}

/** A client that uses BCAST can add prefixes by repeating the command. */
function modeOf({ redirect, words, prefixes }: Options, current?: TrackingMode): TrackingMode {
  const isBroadcast = words.has('BCAST');
  const added = isBroadcast && prefixes.length === 0 ? [''] : prefixes;
  return {
    redirect,
    isBroadcast,
    prefixes: new Set([...(current?.prefixes ?? []), ...added]),
    optIn: words.has('OPTIN'),
    optOut: words.has('OPTOUT'),
    noLoop: words.has('NOLOOP'),
    isCachingGiven: current?.isCachingGiven ?? false,
    isRedirectBroken: false,
  };
}

/** redis.io/commands/client-caching */
export const clientCaching: Command = {
  ...common,
  name: 'client|caching',
  arity: 3,
  since: '6.0.0',
  summary: 'Sets whether the keys of the next command are tracked (OPTIN, OPTOUT).',
  arguments: [{ name: 'mode', type: 'oneof', arguments: ['YES', 'NO'].map(word) }],
  runs: 'session',
  execute: ({ session: { tracking } }, [, , mode = '']): Reply => {
    if (tracking === undefined) return NOT_TRACKING;
    switch (asciiUpper(mode)) {
      case 'YES':
        if (!tracking.optIn) return notValid('YES', 'OPTIN');
        break;
      case 'NO':
        if (!tracking.optOut) return notValid('NO', 'OPTOUT');
        break;
      default:
        return SYNTAX_ERROR;
    }
    tracking.isCachingGiven = true;
    return OK;
  },
};

const NOT_TRACKING = error(
  'ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or ' +
    'OPTOUT mode enabled',
);

function notValid(choice: string, mode: string): ErrorReply {
  return error(
    `ERR CLIENT CACHING ${choice} is only valid when tracking is enabled in ${mode} mode.`,
  );
}

/** redis.io/commands/client-getredir */
export const clientGetredir: Command = {
  ...common,
  name: 'client|getredir',
  arity: 2,
  since: '6.0.0',
  summary: 'Returns the ID of the client that receives the invalidations of this connection.',
  arguments: [],
  runs: 'session',
  execute: ({ session }) => integer(session.tracking?.redirect ?? -1),
};

/** redis.io/commands/client-trackinginfo */
export const clientTrackinginfo: Command = {
  ...common,
  name: 'client|trackinginfo',
  arity: 2,
  since: '6.2.0',
  summary: 'Returns how the connection tracks keys.',
  arguments: [],
  runs: 'session',
  execute: ({ session: { tracking } }) =>
    map({
      flags: { kind: 'set', items: flagsOf(tracking).map(bulk) },
      redirect: integer(tracking?.redirect ?? -1),
      prefixes: bulks([...(tracking?.prefixes ?? [])].sort()),
    }),
};

function flagsOf(mode: TrackingMode | undefined): readonly string[] {
  if (mode === undefined) return ['off'];
  const { isBroadcast, optIn, optOut, isCachingGiven, noLoop, isRedirectBroken } = mode;
  const flags = {
    on: true,
    bcast: isBroadcast,
    optin: optIn,
    'caching-yes': optIn && isCachingGiven,
    optout: optOut,
    'caching-no': optOut && isCachingGiven,
    noloop: noLoop,
    broken_redirect: isRedirectBroken,
  };
  return Object.entries(flags).flatMap(([name, isSet]) => (isSet ? name : []));
}
