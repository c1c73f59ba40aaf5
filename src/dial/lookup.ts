import { type ChildProcess, spawn } from 'node:child_process';
import dns from 'node:dns';
import { basename } from 'node:path';
import { limits } from '../base/limits.ts';

/*
 * Runs `getaddrinfo` so that a name without an answer delays nothing else.
 *
 * Node.js runs it in the thread pool that also does all file I/O. By default only two lookups run
 * at a time, none can be cancelled, and even `process.exit` waits for them. Its other resolver,
 * c-ares, has none of these problems, but ignores /etc/hosts, search domains and nsswitch.conf. So
 * our own processes run lookups in a child process, which has its own threads and can be killed.
 * The client library only calls `dns.lookup`, because its process belongs to an application.
 */

export interface Query {
  readonly host: string;
  /** 4 or 6; 0 for both. */
  readonly family: number;
  /** The flags of `getaddrinfo`. */
  readonly hints: number;
}

/** Returns the IP addresses of a host. Rejects with an error like that of `dns.lookup`. */
export type LookUp = (query: Query) => Promise<readonly string[]>;

/**
 * - `command`: the child process ends when it is no longer needed.
 * - `server`: the child process stays, because starting one pauses a process with a large heap.
 */
export type ProcessKind = 'command' | 'server';

/** Undefined in an application. */
let processKind: ProcessKind | undefined;

export function setProcessKind(kind: ProcessKind | undefined): void {
  processKind = kind;
}

export const lookUp: LookUp = async (query) => {
  if (processKind === undefined) return lookUpHere(query);
  // The hosts file has this name. In an executable other than Node.js, the script wouldn't run.
  if (query.host === 'localhost' || !isNode) return lookUpHere(query);
  return (await lookUpInChild(query)) ?? lookUpHere(query);
};

/**
 * Returns the time by which to measure lookups. It stands still while a child process starts, which
 * can take seconds on a busy machine, and says nothing about the name server.
 */
export function lookupClockMs(): number {
  return (startingSinceMs ?? performance.now()) - startingTotalMs;
}

export function isLookupProcessStarting(): boolean {
  return startingSinceMs !== undefined;
}

let startingSinceMs: number | undefined;
let startingTotalMs = 0;

function updateClock(): void {
  const nowMs = performance.now();
  startingTotalMs += nowMs - (startingSinceMs ?? nowMs);
  startingSinceMs = [...children].some(({ isStarting }) => isStarting) ? nowMs : undefined;
}

const isNode = /^node(js)?[-\d.]*(\.exe)?$/i.test(basename(process.execPath));

function lookUpHere({ host, family, hints }: Query): ReturnType<LookUp> {
  return new Promise((resolve, reject) => {
    dns.lookup(host, { family, hints, all: true }, (failure, found) => {
      if (failure) reject(failure);
      else resolve(found.map(({ address }) => address));
    });
  });
}

const children = new Set<LookupProcess>();
let startedCount = 0;
/** Set once a child process has exited by itself, perhaps because of a preloaded module. */
let hasFailed = false;

/** Returns undefined if no child process can be started. */
async function lookUpInChild(query: Query): Promise<readonly string[] | undefined> {
  let child = [...children].find(({ hasRoom }) => hasRoom);
  try {
    child ??= new LookupProcess();
  } catch {
    // For example, the permission model of Node.js forbids child processes.
    return undefined;
  }
  return child.lookUp(query);
}

/** libuv uses at most half of its threads for lookups. */
const threadCount = 32;

/** The child process. It kills itself when its parent ends, because `exit` would wait. */
const script = `
process.title = 'fencepost-lookup';
const end = () => process.kill(process.pid, 'SIGKILL');
process.on('disconnect', end).on('SIGUSR1', () => {}).on('SIGHUP', () => {});
if (!process.connected) end();
process.on('message', ({ id, host, family, hints }) => {
  require('node:dns').lookup(host, { family, hints, all: true }, (error, found) => {
    const failure = error && { ...error, message: error.message };
    process.send({ id, failure, addresses: found?.map(({ address }) => address) }, () => {});
  });
});
process.send('started', () => {});`;

interface Answer {
  readonly id: number;
  readonly failure?: { readonly message: string } | null;
  readonly addresses?: readonly string[] | undefined;
}

/** A child process that looks up names. It never keeps its parent alive. */
class LookupProcess {
  isStarting = true;
  readonly #child: ChildProcess;
  readonly #pending = new Map<number, (answer: Omit<Answer, 'id'>) => void>();
  /** Most commands need only one lookup. */
  readonly #idleMs = startedCount === 0 ? 0 : limits.lookupProcessIdleMs;
  #nextId = 0;
  #idleTimer: NodeJS.Timeout | undefined;

  constructor() {
    // Options such as `--dns-result-order` apply to lookups.
    const options = hasFailed
      ? []
      : process.execArgv.filter((flag) => !flag.startsWith('--inspect'));
    this.#child = spawn(process.execPath, [...options, '-e', script], {
      env: {
        ...process.env,
        ...(hasFailed && { NODE_OPTIONS: '' }),
        UV_THREADPOOL_SIZE: String(threadCount),
      },
      stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
      windowsHide: true,
    });
    startedCount += 1;
    children.add(this);
    updateClock();
    this.#child.on('message', (answer: Answer | 'started') => {
      if (answer !== 'started') return this.#pending.get(answer.id)?.(answer);
      this.isStarting = false;
      updateClock();
    });
    this.#child.on('error', () => this.#end());
    this.#child.on('exit', (_code, signal) => {
      hasFailed ||= signal === null;
      // The signal may be for the parent too, whose exit a lookup of its own would delay.
      this.#end(signal === null ? undefined : `the lookup process received ${signal}`);
    });
    this.#child.unref();
    this.#child.channel?.unref?.();
  }

  get hasRoom(): boolean {
    return this.#pending.size < threadCount / 2;
  }

  /** Returns undefined if the process doesn't work. */
  lookUp(query: Query): Promise<readonly string[] | undefined> {
    clearTimeout(this.#idleTimer);
    const id = this.#nextId++;
    return new Promise((resolve, reject) => {
      const reason = `no answer within ${limits.lookupMsMax} ms`;
      const timer = setTimeout(() => this.#end(reason), limits.lookupMsMax).unref();
      this.#pending.set(id, ({ failure, addresses }) => {
        clearTimeout(timer);
        this.#pending.delete(id);
        this.#endWhenIdle();
        if (!failure) return resolve(addresses);
        reject(Object.assign(new Error(failure.message), { syscall: 'getaddrinfo' }, failure));
      });
      // Without a free descriptor, the process has no channel, and reports an error.
      if (this.#child.connected) this.#child.send({ id, ...query }, () => {});
    });
  }

  #endWhenIdle(): void {
    if (this.#pending.size > 0 || processKind === 'server') return;
    this.#idleTimer = setTimeout(() => this.#end(), this.#idleMs).unref();
  }

  /** @param reason why pending lookups fail; without one, the parent repeats them */
  #end(reason?: string): void {
    if (!children.delete(this)) return;
    updateClock();
    if (this.#child.pid !== undefined) this.#child.kill('SIGKILL');
    const failure = reason === undefined ? null : { message: `getaddrinfo failed: ${reason}` };
    for (const finish of this.#pending.values()) finish({ failure });
  }
}
