import type { ByteString } from '../../base/byte-string.ts';
import { type FindingField, findingFieldList } from '../../base/finding-fields.ts';
import type { Client } from './client.ts';
import { type Evidence, type Finding, findingKinds } from './finding.ts';
import type { Habits } from './habits.ts';

/*
 * Only the leader sees requests that change nothing, such as a refused release. It passes its
 * conclusions to the other replicas as messages on a shard channel. They are therefore committed
 * together with the request, and need no kind of effect of their own.
 */

export interface Note {
  readonly db: number;
  readonly key: ByteString;
  /** The client of the request. */
  readonly client: Client;
  /** Whether the guard has blocked a change. */
  readonly isBlocked: boolean;
  readonly finding?: Finding | undefined;
  readonly update?: LapseUpdate | undefined;
  readonly victim?: Victim | undefined;
  /** Corrects the habits of the key's pattern; see `withHandovers`. */
  readonly handovers?: { readonly kind: keyof Habits; readonly count: number } | undefined;
  /** The token of a lease that a lapsed holder has shortened, so that its holder isn't to blame. */
  readonly cutToken?: number | undefined;
  readonly stuck?: StuckFacts | undefined;
}

/** What the leader knows of a lease that is overdue; see `stuck-locks.ts`. */
export interface StuckFacts {
  readonly token: number;
  readonly refusalCount: number;
  /** How often other clients have read the key. Some do so instead of trying to acquire it. */
  readonly readCount: number;
  readonly usualMs: number;
  /** Log time. */
  readonly overdueAtMs: number;
  /** Whether the lease has been extended while others wanted it. */
  readonly isExtended?: boolean;
  /** The Unix time at which the holder's connection closed. */
  readonly closedAtMs?: number;
}

/** A request of a lapsed holder. `token` and `grant` identify its lapse. */
export interface LapseUpdate {
  readonly token: number;
  readonly grant: ByteString;
  readonly isReleased: boolean;
  readonly isRetried?: boolean;
  readonly reported?: Certainty | undefined;
  readonly metToken?: number | undefined;
}

type Certainty = (typeof certainties)[number];

/** A lease that the request has ended without the knowledge of its holder. */
export interface Victim {
  readonly token: number;
  readonly grant: ByteString;
  readonly owner: ByteString;
  /** Log time. */
  readonly atMs: number;
  readonly ending: Ending;
  readonly reported?: Certainty | undefined;
  /** The connection of the request. */
  readonly address?: string | undefined;
}

/**
 * How another client has ended a lease.
 *
 *   taken         it was lapsed; `suspected` if that isn't proven
 *   unowned       it had just been refused the lock
 *   released      it deleted the key for no known reason, as a worker does after a unique job
 *   overwritten   it stored another value
 *   flushed       FLUSHDB or FLUSHALL; `forced`: KFORCE
 */
export type Ending = (typeof endings)[number];

const endings = [
  'taken',
  'suspected',
  'unowned',
  'released',
  'overwritten',
  'flushed',
  'forced',
] as const;
const certainties = ['possible', 'proven'] as const;

/** Logs and peers have `isBlocked` under another name. */
type EncodedNote = Omit<Note, 'isBlocked'> & { readonly isWithheld: boolean };

export function encodeNote({ isBlocked, ...fields }: Note): ByteString {
  return JSON.stringify({ ...fields, isWithheld: isBlocked } satisfies EncodedNote);
}

/** Returns undefined for other messages, which clients may have left in an old log. */
export function decodeNote(message: ByteString): Note | undefined {
  try {
    const note: unknown = JSON.parse(message);
    if (!hasNoteShape(note)) return undefined;
    const { isWithheld, ...fields } = note as EncodedNote;
    return { ...fields, isBlocked: isWithheld };
  } catch {
    return undefined;
  }
}

type Check = (value: unknown) => boolean;

const text: Check = (value) => typeof value === 'string';
const number: Check = Number.isSafeInteger;
const flag: Check = (value) => typeof value === 'boolean';

function oneOf(words: readonly unknown[]): Check {
  return (value) => words.includes(value);
}

function optional(check: Check): Check {
  return (value) => value === undefined || check(value);
}

function shape(fields: Readonly<Record<string, Check>>): Check {
  const checks = Object.entries(fields);
  return (value) =>
    value instanceof Object && checks.every(([name, check]) => check(Reflect.get(value, name)));
}

const client = shape({ host: text, user: text, name: text });

const checksByType: Readonly<Record<FindingField['type'], Check>> = {
  text,
  bytes: text,
  integer: number,
  flag,
};

const storedChecks = findingFieldList.flatMap(([name, { type, stored }]) => {
  if (stored === undefined) return [];
  return [[name, stored === 'optional' ? optional(checksByType[type]) : checksByType[type]]];
});

const evidenceChecks: Readonly<Record<keyof Evidence, Check>> = {
  kind: oneOf(findingKinds),
  client,
  atMs: number,
  lateMs: number,
  isOverlap: flag,
  isGuarded: flag,
  isPossible: optional(flag),
  isPlainValue: optional(flag),
  isRepeated: optional(flag),
  fitsGuard: optional(flag),
};

const hasNoteShape = shape({
  db: number,
  key: text,
  client,
  isWithheld: flag,
  finding: optional(shape({ ...Object.fromEntries(storedChecks), ...evidenceChecks })),
  update: optional(
    shape({
      token: number,
      grant: text,
      isReleased: flag,
      isRetried: optional(flag),
      reported: optional(oneOf(certainties)),
      metToken: optional(number),
    }),
  ),
  victim: optional(
    shape({
      token: number,
      grant: text,
      owner: text,
      atMs: number,
      ending: oneOf(endings),
      reported: optional(oneOf(certainties)),
      address: optional(text),
    }),
  ),
  handovers: optional(shape({ kind: oneOf(['clients', 'connections']), count: number })),
  cutToken: optional(number),
  stuck: optional(
    shape({
      token: number,
      refusalCount: number,
      readCount: number,
      usualMs: number,
      overdueAtMs: number,
      isExtended: optional(flag),
      closedAtMs: optional(number),
    }),
  ),
});
