import { join } from 'node:path';
import type { Form } from '../form.ts';

/** Node.js runs the driver and the client's source as they are. */
export function prepare(): readonly Form[] {
  const command = [process.execPath, join(import.meta.dirname, 'driver.ts')];
  return [{ title: 'TypeScript', form: 'typescript', command }];
}
