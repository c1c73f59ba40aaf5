import assert from 'node:assert';

/** A group of findings in the reply to KDOCTOR. */
export interface ReportedFinding {
  readonly kind: string;
  readonly pattern: string;
  readonly clientName: string;
  readonly count: number;
  readonly overlaps: number;
  readonly guarded: number;
  readonly isSerious: boolean;
  readonly lastMs: number;
  readonly key: string;
  readonly message: string;
}

/** Reads a RESP2 reply to KDOCTOR. */
export function findingsIn(reply: unknown): readonly ReportedFinding[] {
  const findings = fieldsOf(reply).get('findings');
  assert(Array.isArray(findings), `KDOCTOR replied ${String(reply)}`);
  return findings.map(fieldsOf).map((fields) => ({
    kind: String(fields.get('kind')),
    pattern: String(fields.get('pattern')),
    clientName: String(fields.get('client-name') ?? ''),
    count: Number(fields.get('count')),
    overlaps: Number(fields.get('overlaps')),
    guarded: Number(fields.get('guarded')),
    isSerious: fields.get('serious') === 1,
    lastMs: Number(fields.get('last-ms')),
    key: String(fields.get('key')),
    message: String(fields.get('message')),
  }));
}

function fieldsOf(map: unknown): ReadonlyMap<unknown, unknown> {
  assert(Array.isArray(map), `KDOCTOR replied ${String(map)}`);
  return new Map(map.flatMap((name, at) => (at % 2 === 0 ? [[name, map[at + 1]] as const] : [])));
}
