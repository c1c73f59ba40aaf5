import { createRoute, z } from '@hono/zod-openapi';
import { type FindingField, type FindingGroup, findingFieldList } from '../base/finding-fields.ts';
import { findDoctorReport } from '../inspection/doctor-report.ts';
import { checkFields } from './fields.ts';
import { problemOf, respond } from './problem.ts';
import { exactBytes, json, query } from './schemas.ts';
import type { App } from './types.ts';

const schemasByType: Readonly<Record<FindingField['type'], z.ZodType>> = {
  text: z.string(),
  bytes: z.string(),
  integer: z.int(),
  flag: z.boolean(),
};

const properties = findingFieldList.flatMap(([name, { type, description, example }]) => {
  const schema = schemasByType[type].openapi({ description, ...(example && { example }) });
  return [[name, schema], ...(type === 'bytes' ? [[`${name}Base64`, exactBytes]] : [])];
});

type Shape = { [Name in keyof FindingGroup]: z.ZodType<FindingGroup[Name]> };

/** The schema of a `FindingGroup`. */
export const Finding = z.object<Shape>(Object.fromEntries(properties)).openapi('FindingGroup');

const Report = z
  .object({
    sinceMs: z
      .int()
      .openapi({ description: 'Since when the nodes have been watching, as a Unix time' }),
    omitted: z.int().openapi({ description: 'Findings dropped because of too many groups' }),
    findings: z.array(Finding).openapi({ description: 'The most serious group first' }),
  })
  .openapi('DoctorReport');

const doctor = createRoute({
  method: 'get',
  path: '/v1/doctor',
  summary: 'Returns the locking bugs of clients, grouped by kind, client and key pattern',
  request: { query },
  responses: {
    200: {
      description: 'The findings in all databases, for the keys that the user may read',
      content: json(Report),
    },
    default: problemOf('An error'),
  },
});

export function addDoctorRoute(app: App): void {
  checkFields(app, [doctor]);
  app.openapi(doctor, async (c) => {
    const report = findDoctorReport(await c.var.call('KDOCTOR'));
    return respond(c, Report.parse(report), 200);
  });
}
