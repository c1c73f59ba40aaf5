import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { FencepostError, messageOf } from '../base/errors.ts';

/** The message that starts a node. Arguments would show a password in process listings. */
export interface NodeRequest {
  /** The flags of `fencepost serve` by name, without dashes. A list stands for a repeated flag. */
  readonly flags: Readonly<Record<string, string | readonly string[]>>;
}

/** The only message that a node sends to its parent. */
export type NodeReport =
  | { readonly kind: 'ready' }
  | { readonly kind: 'failed'; readonly code: FencepostError['code']; readonly message: string };

/**
 * A node in a child process, with a temporary data folder. This class uses no timers, because the
 * tests of an application may have replaced them.
 */
export class NodeProcess {
  /** Resolves once the node grants locks. */
  readonly ready: Promise<void>;
  /** Resolves to a description of how the process ended. */
  readonly ended: Promise<string>;
  readonly #folder = createFolder();
  readonly #child: ChildProcess;

  /** @param program the path of the compiled `cli/local-node.ts` */
  constructor(program: string, request: NodeRequest) {
    // The parent's options, such as `--inspect` or the loader of a test runner, don't apply.
    const { NODE_OPTIONS: _options, ...env } = process.env;
    const child = spawn(process.execPath, [program, this.#folder], {
      env,
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
      // If the parent's process group is killed, the node must still get to delete its folder.
      detached: true,
      windowsHide: true,
    });
    this.#child = child;
    this.ended = new Promise((resolve) => {
      child.on('error', (failure) => resolve(failure.message));
      child.once('close', (code, signal) => resolve(signal ?? `exit code ${code}`));
    });
    this.ready = new Promise((resolve, reject) => {
      child.once('message', (report: NodeReport) => {
        if (report.kind === 'ready') resolve();
        else reject(new FencepostError(report.code, report.message));
      });
      void this.ended.then((how) => {
        reject(new FencepostError('NO_REPLY', `the server ended before it was ready: ${how}`));
      });
    });
    // If the message can't be sent, the process has ended, which `ended` reports.
    child.once('spawn', () => child.send(request, () => {}));
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  /** Lets the parent exit while the node is running. The node then exits, too. */
  unref(): void {
    this.#child.unref();
    // In Bun, the channel has neither `unref` nor `ref`.
    this.#child.channel?.unref?.();
  }

  /** Kills the node, whose data is of no further use, and deletes its folder. */
  async stop(): Promise<void> {
    this.#child.ref();
    this.#child.channel?.ref?.();
    this.#child.kill('SIGKILL');
    await this.ended;
    rmSync(this.#folder, { recursive: true, force: true, maxRetries: 5 });
  }
}

function createFolder(): string {
  try {
    return mkdtempSync(path.resolve(tmpdir(), 'fencepost-local-'));
  } catch (failure) {
    const what = `can't create a temporary data folder: ${messageOf(failure)}`;
    throw new FencepostError('DATA_FOLDER_UNUSABLE', what, failure);
  }
}
