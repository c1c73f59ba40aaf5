// The dashboard imports these types, so this file must not depend on Node.js.

/*
 * The fields of a finding, as users see them. Everything else is derived from this table: the
 * stored `Finding` and the check of its note, the reply to KDOCTOR (where `firstMs` is `first-ms`),
 * the client's decoder, and the schema of the HTTP API.
 *
 * To add a field, add a line here, and follow the compiler. A new stored field must be `optional`,
 * because the notes of earlier releases lack it.
 */

export interface FindingField {
  /** `text` is ASCII or UTF-8, while `bytes` may be anything that a client has sent. */
  readonly type: keyof Values;
  readonly description: string;
  readonly example?: string;
  /** Set if each finding stores it under this name. The group shows that of its worst case. */
  readonly stored?: 'required' | 'optional';
}

interface Values {
  text: string;
  bytes: string;
  integer: number;
  flag: boolean;
}

export const findingFields = {
  kind: {
    type: 'text',
    stored: 'required',
    description: 'See docs/use/doctor.md',
    example: 'late-holder',
  },
  pattern: { type: 'bytes', description: 'The keys, with * for their IDs', example: 'report:*' },
  clientName: { type: 'text', description: 'The reported client, with * if the IDs differ' },
  clientHost: { type: 'text', description: 'Its host, or * for several hosts' },
  clientUser: { type: 'bytes', description: 'Its user' },
  count: { type: 'integer', description: 'The number of findings' },
  overlaps: { type: 'integer', description: 'How many came after another client got the lock' },
  guarded: { type: 'integer', description: 'How many of them the guard stopped' },
  serious: { type: 'flag', description: 'A late holder had a successor, or a lock was taken away' },
  firstMs: { type: 'integer', description: 'The first finding, as a Unix time' },
  lastMs: { type: 'integer', description: 'The last finding, as a Unix time' },
  key: { type: 'bytes', stored: 'required', description: 'The lock of the worst case' },
  db: { type: 'integer', stored: 'required', description: 'The database of that lock' },
  timeMs: { type: 'integer', description: 'The worst case, as a Unix time' },
  worstMs: { type: 'integer', description: 'How late or close it was; only for ordering' },
  message: { type: 'bytes', stored: 'required', description: 'What happened in the worst case' },
  remedy: { type: 'bytes', stored: 'optional', description: 'What to do about it' },
} as const satisfies Readonly<Record<string, FindingField>>;

type Fields = typeof findingFields;

/** The findings of one kind, client and key pattern. */
export type FindingGroup = { readonly [Name in keyof Fields]: Values[Fields[Name]['type']] };

/** The fields that a single finding shares with its group. */
export type StoredFields = Pick<FindingGroup, NamesOf<'required'>> &
  Partial<Pick<FindingGroup, NamesOf<'optional'>>>;

type NamesOf<Stored> = {
  [Name in keyof Fields]: Fields[Name] extends { readonly stored: Stored } ? Name : never;
}[keyof Fields];

/** The table as a list, in the order of the reply. `as`: `Object.entries` forgets the names. */
export const findingFieldList = Object.entries(findingFields) as readonly (readonly [
  name: keyof Fields,
  field: FindingField,
])[];
