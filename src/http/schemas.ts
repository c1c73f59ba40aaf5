import { z } from '@hono/zod-openapi';
import type { ZodType } from 'zod';

/* Parts of the OpenAPI document that all routes share. */

/** Follows a field of a response; see `jsonText`. */
export const exactBytes = z
  .string()
  .optional()
  .openapi({ description: "The exact bytes, only if they aren't UTF-8" });

/** `connect` selects the database. */
export const query = z.object({
  db: z.coerce.number().int().min(0).max(15).optional().openapi({ description: 'The database' }),
});

export function json<Schema extends ZodType>(schema: Schema) {
  return { 'application/json': { schema } };
}
