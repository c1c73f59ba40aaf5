import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

/**
 * Runs an ES module in a new process, where it loads the checkout's build and dependencies as a
 * user's program would. The code passes its result to `report`.
 */
export async function runInCheckout(checkout: string, code: string): Promise<string[]> {
  const prelude = `import { pathToFileURL } from 'node:url';
    const report = (items) => console.log(JSON.stringify(items));`;
  const args = ['--input-type=module', '--eval', prelude + code];
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: checkout });
  return JSON.parse(stdout);
}
