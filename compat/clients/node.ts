import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, onTestFinished } from 'vitest';
import { askOnce } from '../../test/harness/connection.ts';
import { findingsIn } from '../../test/harness/findings.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import { runFencepost } from '../../test/harness/run-command.ts';
import { startServer } from '../../test/harness/server-process.ts';
import { Access } from './access.ts';
import { Driver, type Settings } from './driver.ts';
import type { Form } from './form.ts';

/** A lock that stays behind outlasts its test. */
export const long = { ttlMs: 600_000, waitMs: 600_000 };
export const short = { ...long, ttlMs: 2_000 };

export const access = new Access();
afterAll(() => access.authority.remove());

/** A server for one test, and the drivers that use it. */
export class Node {
  readonly #form: Form;
  readonly #port: number;
  readonly #dataFolder = mkdtempSync(join(tmpdir(), 'fencepost-clients-'));
  readonly #drivers: Driver[] = [];
  readonly #args: readonly string[];
  #server: Awaited<ReturnType<typeof startServer>> | undefined;

  static async start(form: Form, args: readonly string[] = []): Promise<Node> {
    const node = new Node(form, await reservePorts(2), args);
    onTestFinished(async () => {
      await Promise.all([node.end('SIGKILL'), ...node.#drivers.map((driver) => driver.stop())]);
      rmSync(node.#dataFolder, { recursive: true });
    });
    await node.restart();
    return node;
  }

  private constructor(form: Form, port: number, args: readonly string[]) {
    this.#args = args;
    this.#form = form;
    this.#port = port;
  }

  get tlsPort(): number {
    return this.#port + 1;
  }

  async restart(): Promise<void> {
    const args = [...access.args, '--tls-port', String(this.tlsPort), ...this.#args];
    this.#server = await startServer({ port: this.#port, dataFolder: this.#dataFolder, args });
  }

  /** Restarts the server with a recovery period. */
  async recover(): Promise<void> {
    await this.end('SIGTERM');
    await runFencepost(['repair', '--data', this.#dataFolder, '--restored']);
    await this.restart();
  }

  async end(signal: NodeJS.Signals): Promise<void> {
    await this.#server?.end(signal);
  }

  signal(name: NodeJS.Signals): void {
    this.#server?.signal(name);
  }

  async open(
    settings: Partial<Settings> = {},
    env: NodeJS.ProcessEnv = {},
    form = this.#form,
  ): Promise<Driver> {
    const name = `worker-${this.#drivers.length + 1}`;
    const usual = { mode: 'address', ports: [this.tlsPort], name, ...access.login } as const;
    const driver = await Driver.start(form, { ...usual, ...settings }, env);
    this.#drivers.push(driver);
    return driver;
  }

  ask(...args: readonly string[]): Promise<unknown> {
    return askOnce({ port: this.#port }, args, 30_000);
  }

  async take(name: string): Promise<void> {
    expect(await this.ask('KLOCK', name, 'test', '600000')).toBeGreaterThan(0);
  }

  async free(name: string): Promise<void> {
    expect(await this.ask('KUNLOCK', name, 'test')).toBe(1);
  }

  async untilWaiting(count: number): Promise<void> {
    const script = "return redis.call('KGET', KEYS[1])[10]";
    await expect.poll(() => this.ask('EVAL', script, '1', 'app:job')).toBe(count);
  }

  async expectClean(seriousKinds: readonly string[] = []): Promise<void> {
    // The release of a cancelled call goes on in the background.
    await expect.poll(() => this.ask('KEYS', '*')).toEqual([]);
    const findings = findingsIn(await this.ask('KDOCTOR')).filter(({ isSerious }) => isSerious);
    expect(findings).toMatchObject(seriousKinds.map((kind) => ({ kind })));
    expect(this.#drivers.map(({ errors }) => errors).join('')).not.toMatch(
      /Traceback|panic|Exception/,
    );
  }
}
