import { AsyncLocalStorage } from 'node:async_hooks';
import { Readable, Writable } from 'node:stream';
import { main } from '../../src/cli/main.ts';
import { productEnvironment } from './product.ts';
import { type CommandResult, type RunOptions, runFencepost } from './run-command.ts';

/** These handle signals, start other processes, or call `process.exit`. */
const needsProcess = new Set(['demo', 'dev', 'run', 'serve']);

/** The properties of `process` that each call of `main` has for itself. */
const ownNames = ['stdin', 'stdout', 'stderr', 'env'] as const;

const calls = new AsyncLocalStorage<Record<(typeof ownNames)[number], unknown>>();

for (const name of ownNames) {
  const original = process[name];
  const get = () => calls.getStore()?.[name] ?? original;
  Object.defineProperty(process, name, { configurable: true, enumerable: true, get });
}

/**
 * Runs `fencepost` in the test's process, which saves the time to start Node.js and load the
 * modules. Calls may overlap. Only the subcommands in `needsProcess` get a process of their own.
 *
 * Use `runFencepost` to test pipes, raw arguments, or that the process exits.
 */
export async function runMain(
  args: readonly string[],
  { input = '', env = {} }: Omit<RunOptions, 'uid' | 'build'> = {},
): Promise<CommandResult> {
  if (needsProcess.has(args[0] ?? '')) return await runFencepost(args, { input, env });
  const [stdout, stderr] = [new Recording(), new Recording()];
  const stdin = Readable.from([Buffer.from(input)], { objectMode: false });
  const own = { stdin, stdout, stderr, env: { ...productEnvironment(), ...env } };
  const code = await calls.run(own, () => main(args));
  return { code, stdout: stdout.text(), stderr: stderr.text() };
}

class Recording extends Writable {
  readonly #chunks: Buffer[] = [];

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    this.#chunks.push(chunk);
    done();
  }

  text(): string {
    return Buffer.concat(this.#chunks).toString('utf8');
  }
}
