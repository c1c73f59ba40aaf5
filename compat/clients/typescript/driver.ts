import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import { FencepostClient, type Lock, outcomeOf } from '../../../src/index.ts';
import type { Options, Settings } from '../driver.ts';

/* Runs `FencepostClient` for the suite. ../driver.ts describes the protocol. */

interface Request extends Options {
  readonly id: number;
  readonly op: string;
  readonly name: string;
  readonly names?: readonly string[];
  readonly value?: string;
}

/** One call, as the later lines of the input steer it. */
class Caller {
  readonly #request: Request;
  readonly #canceller = new AbortController();
  readonly #finished = Promise.withResolvers<void>();
  #lock: Lock | undefined;

  constructor(request: Request) {
    this.#request = request;
  }

  async run(): Promise<void> {
    const { id, op } = this.#request;
    try {
      await (op === 'elect' ? this.#elect() : this.#hold());
      emit(id, 'ended', { outcome: 'ok' });
    } catch (failure) {
      const outcome = outcomeOf(failure, this.#canceller.signal) ?? 'error';
      // The suite tells a closed client from a signal.
      const isClosed = outcome === 'cancelled' && !this.#canceller.signal.aborted;
      emit(id, 'ended', { outcome: isClosed ? 'closed' : outcome, detail: String(failure) });
    }
    callers.delete(id);
  }

  steer(op: string): void {
    if (op === 'write') {
      const isLost = this.#lock?.trustedMs === 0;
      return emit(this.#request.id, 'write', { token: this.#lock?.token, isLost });
    }
    if (op === 'cancel') this.#canceller.abort();
    this.#finished.resolve();
  }

  async #hold(): Promise<void> {
    const { id: _id, op: _op, name, names, cleanUpMs = 0, ...options } = this.#request;
    const { signal } = this.#canceller;
    await locks.using(names ?? name, { ...options, signal }, async (lock) => {
      await this.#work(lock);
      if (signal.aborted) await delay(cleanUpMs);
      signal.throwIfAborted();
    });
  }

  /** Leads for one term, as the other clients do. */
  async #elect(): Promise<void> {
    const { id: _id, op: _op, name, ...options } = this.#request;
    const resigned = new AbortController();
    const signal = AbortSignal.any([this.#canceller.signal, resigned.signal]);
    const onElected = async (lock: Lock): Promise<void> => {
      await this.#work(lock);
      resigned.abort(lock.signal.reason ?? 'finished');
    };
    await locks.elect(name, { ...options, onElected, signal });
    if (signal.reason !== 'finished') throw signal.reason;
  }

  async #work(lock: Lock): Promise<void> {
    const { id } = this.#request;
    const { token, tokens, owner, signal } = lock;
    const onLost = (): void => emit(id, 'lost');
    this.#lock = lock;
    signal.addEventListener('abort', onLost);
    emit(id, 'held', { token, tokens: [...tokens.values()], owner });
    await this.#finished.promise;
    signal.removeEventListener('abort', onLost);
  }
}

function connect(settings: Settings & { readonly host: string }): FencepostClient {
  const { mode, host, ports, name, user: username, password, ca, db, keyPrefix } = settings;
  const nodes = ports.map((port) => ({ host, port }));
  const tls = ca === undefined ? undefined : { ca: readFileSync(ca) };
  const common = { username, password, tls, db, keyPrefix };
  if (mode !== 'sentinel') return new FencepostClient({ ...common, nodes, name });
  const login = { sentinelUsername: username, sentinelPassword: password, sentinelTLS: tls };
  return new FencepostClient({ ...common, ...login, sentinels: nodes, name: 'mymaster' });
}

function emit(id: number, event: string, fields: object = {}): void {
  process.stdout.write(`${JSON.stringify({ id, event, ...fields })}\n`);
}

async function serve(request: Request): Promise<void> {
  const { id, op, name } = request;
  if (op === 'hold' || op === 'elect') {
    const caller = new Caller(request);
    callers.set(id, caller);
    await caller.run();
  } else if (op === 'close') {
    await locks.close();
    emit(id, 'closed');
  } else if (op === 'count') {
    const resources = process.getActiveResourcesInfo();
    emit(id, 'count', { running: resources.filter((kind) => /Timeout|TCP/.test(kind)).length });
  } else if (op === 'holders') {
    const holders = (await locks.get(name))?.holders ?? [];
    emit(id, 'holders', { owners: holders.map(({ owner }) => owner) });
  } else if (op === 'leader') {
    const leader = (await locks.observe(name).next()).value || undefined;
    const { owner = null, token = null, value = null } = leader ?? {};
    emit(id, 'leader', { owner, token, value });
  } else callers.get(id)?.steer(op);
}

const locks = connect(JSON.parse(process.argv[2] ?? ''));
const callers = new Map<number, Caller>();

// A rejection ends the driver, and the suite reports its error.
createInterface(process.stdin).on('line', (line) => void serve(JSON.parse(line)));
emit(0, 'ready');
