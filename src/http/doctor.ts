import { createRoute, z } from '@hono/zod-openapi';
import { findDoctorReport } from '../client/doctor-report.ts';
import { problemOf, respond } from './problem.ts';
import { exactBytes, json } from './schemas.ts';
import type { App } from './types.ts';

const unixMs = (description: string) =>
  z.int().openapi({ description: `${description}, as a Unix time` });

/** The fields of `FindingGroup`. */
export const Finding = z
  .object({
    kind: z.string().openapi({ example: 'late-holder', description: 'See docs/doctor.md' }),
    pattern: z.string().openapi({ example: 'report:*' }),
    patternBase64: exactBytes,
    clientName: z.string(),
    clientHost: z.string(),
    clientUser: z.string(),
    clientUserBase64: exactBytes,
    count: z.int(),
    overlaps: z.int().openapi({ description: 'How many findings prove two holders at once' }),
    guarded: z.int().openapi({ description: 'How many of them the guard stopped' }),
    serious: z.boolean().openapi({ description: 'Holders overlapped, or a lock was taken away' }),
    firstMs: unixMs('The first finding'),
    lastMs: unixMs('The last finding'),
    key: z.string().openapi({ description: 'The lock of the worst case' }),
    keyBase64: exactBytes,
    db: z.int().openapi({ description: 'The database of that lock' }),
    timeMs: unixMs('The worst case'),
    worstMs: z.int().openapi({ description: 'How late or close it was; only for ordering' }),
    message: z.string().openapi({ description: 'What happened in the worst case' }),
    messageBase64: exactBytes,
    remedy: z.string(),
    remedyBase64: exactBytes,
  })
  .openapi('FindingGroup');

const Report = z
  .object({
    sinceMs: unixMs('Since when the nodes have been watching'),
    omitted: z.int().openapi({ description: 'Findings dropped because of too many groups' }),
    findings: z.array(Finding).openapi({ description: 'The most serious group first' }),
  })
  .openapi('DoctorReport');

const doctor = createRoute({
  method: 'get',
  path: '/v1/doctor',
  summary: 'Returns the locking bugs of clients, grouped by kind, client and key pattern',
  responses: {
    200: {
      description: 'The findings in all databases, for the keys that the user may read',
      content: json(Report),
    },
    default: problemOf('An error'),
  },
});

export function addDoctorRoute(app: App): void {
  app.openapi(doctor, async (c) => {
    const report = findDoctorReport(await c.var.call('KDOCTOR'));
    return respond(c, Report.parse(report), 200);
  });
}
