import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

/**
 * A program around an example of the manual. Its argument is the server's port. The line `start`
 * starts a job, which prints `token N` if it writes its report, and then waits for the line
 * `finish`. At its end, the job prints `ok`, or `failed` and the error.
 */
export interface Program {
  readonly fileName: string;
  readonly source: string;
  /** Returns the command that runs the saved source. */
  commandFor(file: string): readonly string[];
}

/** Returns the one code block of a page of the manual that contains `text`. */
export function exampleWith(page: string, text: string): string {
  const markdown = readFileSync(new URL(`../../docs/${page}`, import.meta.url), 'utf8');
  const blocks = Array.from(markdown.matchAll(/^```\w*\n(.*?)^```$/gms), ([, code = '']) => code);
  const [block, ...others] = blocks.filter((code) => code.includes(text));
  if (block !== undefined && others.length === 0) return block;
  throw new Error(`docs/${page} must have exactly one code block with "${text}"`);
}

/** Returns the program with a mistake, for a negative control. */
export function altered(program: Program, text: string | RegExp, replacement: string): Program {
  const source = program.source.replace(text, replacement);
  if (source === program.source) throw new Error(`${program.fileName} doesn't contain ${text}`);
  return { ...program, source };
}

/** A running `Program`. */
export class Worker {
  readonly #folder = mkdtempSync(join(tmpdir(), 'fencepost-tokens-'));
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #lines: AsyncIterator<string>;
  #stderr = '';

  constructor(program: Program, port: number) {
    const file = join(this.#folder, program.fileName);
    writeFileSync(file, program.source);
    const [name = '', ...args] = program.commandFor(file);
    this.#child = spawn(name, [...args, String(port)]);
    this.#child.stderr.on('data', (chunk) => {
      this.#stderr += chunk;
    });
    // If the program has exited, `nextLine` reports why.
    this.#child.stdin.on('error', () => undefined);
    this.#lines = createInterface(this.#child.stdout)[Symbol.asyncIterator]();
  }

  start(): void {
    this.#child.stdin.write('start\n');
  }

  /** Returns the token with which a job writes, and throws if the job ends without writing. */
  async nextToken(): Promise<number> {
    const line = await this.nextLine();
    if (!/^token \d+$/.test(line)) throw new Error(`the job has no token: ${line}`);
    return Number(line.slice('token '.length));
  }

  /** Lets the job that is writing end, and returns its last line. */
  async finish(): Promise<string> {
    this.#child.stdin.write('finish\n');
    return await this.nextLine();
  }

  async nextLine(): Promise<string> {
    const line = await this.#lines.next();
    if (line.done) throw new Error(`the program has exited:\n${this.#stderr}`);
    return line.value;
  }

  close(): void {
    this.#child.kill('SIGKILL');
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
