import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { assert } from '../../../src/base/errors.ts';
import { shownReply } from '../../harness/small-client.ts';
import { numberFromEnvironment, seedOf } from '../../seed.ts';
import { Clinic, EXTEND, type Patient, RANDOM_A, RELEASE } from './clinic.ts';

/*
 * The threads of two processes compete for a lock, one command at a time. They are correct: a
 * holder sends each request while its lease is valid, or abandons the lease. Only a clean-up that
 * compares the owner may follow a refusal, a failed extension or a release, and only if no other
 * thread has that owner.
 */

const ttlMs = 1_000;

type Args = readonly string[];

/** Yields commands, and receives their replies. */
type Commands = Generator<Args, void, unknown>;

const releases = {
  *script(owner) {
    yield ['EVAL', RELEASE, '1', 'k', owner];
  },
  *DELEX(owner) {
    yield ['DELEX', 'k', 'IFEQ', owner];
  },
  *KUNLOCK(owner) {
    yield ['KUNLOCK', 'k', owner];
  },
  *GET(owner) {
    if ((yield ['GET', 'k']) === owner) yield ['DEL', 'k'];
  },
  *WATCH(owner) {
    yield ['WATCH', 'k'];
    if ((yield ['GET', 'k']) !== owner) yield ['UNWATCH'];
    else for (const args of [['MULTI'], ['DEL', 'k'], ['EXEC']]) yield args;
  },
  *DEL() {
    yield ['DEL', 'k'];
  },
} satisfies Record<string, (owner: string) => Commands>;

const comparing = ['GET', 'WATCH', 'script', 'DELEX', 'KUNLOCK'] as const;

const steps = fc.record({
  thread: fc.nat(3),
  connection: fc.nat(5),
  event: fc.oneof(
    { weight: 6, arbitrary: fc.constant('none') },
    { weight: 1, arbitrary: fc.constantFrom('abandon', 'queue', 'failover') },
  ),
});

const programs = fc.record({
  nodeCount: fc.constantFrom(1, 3),
  hasNames: fc.boolean(),
  hasOneHost: fc.boolean(),
  /** With 1, the threads of a process share a connection. */
  poolSize: fc.integer({ min: 1, max: 3 }),
  ownerPrefix: fc.constantFrom(RANDOM_A, 'job-', ''),
  /** A thread has a fixed owner in Redisson. With `program`, the owner is a constant. */
  ownerScope: fc.constantFrom('job', 'thread', 'program'),
  isExtending: fc.boolean(),
  release: fc.constantFrom(...comparing, 'DEL'),
  cleanUp: fc.constantFrom(...comparing, undefined),
  steps: fc.array(steps, { minLength: 50, maxLength: 80 }),
});

type Program = typeof programs extends fc.Arbitrary<infer Value> ? Value : never;
type Step = Program['steps'][number];

interface Job {
  readonly commands: Commands;
  next: IteratorResult<Args>;
}

function* commandsOf(program: Program, owner: string): Commands {
  const { isExtending, release, cleanUp, ownerScope } = program;
  let isHeld = (yield ['SET', 'k', owner, 'NX', 'PX', `${ttlMs}`]) === 'OK';
  if (isHeld && isExtending) isHeld = (yield ['EVAL', EXTEND, '1', 'k', owner, `${ttlMs}`]) === 1;
  if (isHeld) yield* releases[release](owner);
  if (cleanUp !== undefined && ownerScope !== 'program') yield* releases[cleanUp](owner);
}

class Run {
  readonly #program: Program;
  readonly #clinic: Clinic;
  readonly #pools: readonly (readonly Patient[])[];
  readonly #jobs = new Map<number, Job>();
  readonly #isFaulty: boolean;
  #jobCount = 0;
  #lastAcquirer: Job | undefined;

  /** @param isFaulty whether a job continues after it has abandoned its lease */
  constructor(program: Program, isFaulty: boolean) {
    const { nodeCount, hasNames, hasOneHost, poolSize } = program;
    const clinic = new Clinic({ nodeCount });
    this.#program = program;
    this.#clinic = clinic;
    this.#isFaulty = isFaulty;
    this.#pools = [1, 2].map((id) =>
      Array.from({ length: poolSize }, (_, at) =>
        clinic.open(
          hasNames ? `app-${id}` : '',
          `10.0.1.${hasOneHost ? 1 : id}`,
          1 + ((id + at) % nodeCount),
        ),
      ),
    );
  }

  /** Returns the messages of the serious findings. */
  play(): readonly unknown[] {
    for (const step of this.#program.steps) this.#take(step);
    return this.#clinic.groups().flatMap(({ serious, message }) => (serious ? [message] : []));
  }

  #take({ thread, connection, event }: Step): void {
    const clinic = this.#clinic;
    const { poolSize, nodeCount } = this.#program;
    const patient = this.#pools[thread % 2]?.[connection % poolSize];
    assert(patient !== undefined, 'a step has a connection');
    const job = this.#jobOf(thread);
    const args: Args = job.next.value;
    const isHeld = clinic.cron.say('EXISTS k') === 1;
    const isHolder = isHeld && this.#lastAcquirer === job;
    if (!isHeld && args[0] === 'SET') this.#lastAcquirer = job;
    if (event === 'failover' && this.#hasTimeLeft()) clinic.cluster.lead(1 + (thread % nodeCount));
    if (event === 'abandon' && isHolder) {
      this.#awaitExpiry();
      if (!this.#isFaulty) this.#jobs.delete(thread);
    } else if (event === 'queue' && isHolder && args[0] !== 'WATCH') {
      const reply = patient.queue(args, () => {
        this.#awaitExpiry();
        expect(clinic.mailer.say('SET k rival NX PX 200')).toBe('OK');
      });
      job.next = job.commands.next(reply);
      this.#awaitExpiry();
    } else send(job, patient);
  }

  #jobOf(thread: number): Job {
    const known = this.#jobs.get(thread);
    if (known !== undefined && !known.next.done) return known;
    this.#jobCount += 1;
    const { ownerPrefix, ownerScope } = this.#program;
    const owner = ownerPrefix + { job: this.#jobCount, thread, program: 1 }[ownerScope];
    const commands = commandsOf(this.#program, owner);
    const job = { commands, next: commands.next() };
    this.#jobs.set(thread, job);
    return job;
  }

  #hasTimeLeft(): boolean {
    const leftMs = Number(this.#clinic.cron.say('PTTL k'));
    return leftMs < 0 || leftMs > ttlMs / 2;
  }

  #awaitExpiry(): void {
    while (this.#clinic.cron.say('EXISTS k') === 1) this.#clinic.wait(300);
  }
}

/** Sends the job's next command. After WATCH, it keeps the connection until the watch ends. */
function send(job: Job, patient: Patient): void {
  let isWatching = false;
  do {
    const args: Args = job.next.value;
    const [name] = args;
    isWatching = name === 'WATCH' || (isWatching && name !== 'EXEC' && name !== 'UNWATCH');
    const reply = patient.client.ask(...args);
    expect(reply.kind).not.toBe('error');
    job.next = job.commands.next(shownReply(reply));
  } while (isWatching);
}

test('a correct program gets no serious finding', async () => {
  await fc.assert(
    fc.property(programs, (program) => {
      expect(new Run(program, false).play()).toEqual([]);
    }),
    { seed: seedOf(), numRuns: numberFromEnvironment('FENCEPOST_PROGRAMS', 20) },
  );
});

test('a throttle with a constant value gets no serious finding, whoever resets it', async () => {
  const uses = fc.record({
    client: fc.constantFrom('billing', 'mailer', 'cron'),
    isReset: fc.boolean(),
    pauseMs: fc.constantFrom(0, 1_500),
  });
  const values = fc.constantFrom('true', '1', '', RANDOM_A);
  await fc.assert(
    fc.property(values, fc.array(uses, { minLength: 8 }), (value, all) => {
      const clinic = new Clinic();
      for (const { client, isReset, pauseMs } of all) {
        clinic[client].say(isReset ? 'DEL k' : `SET k ${value} NX PX ${ttlMs}`);
        clinic.wait(pauseMs);
      }
      expect(clinic.summary().join()).not.toContain('!');
    }),
    { seed: seedOf(), numRuns: numberFromEnvironment('FENCEPOST_PROGRAMS', 20) },
  );
});

test.each(['script', 'DEL'] as const)(
  'a job that outlasts its lease gets one, released by %s',
  async (release) => {
    const samples = await fc.sample(programs, { seed: 1, numRuns: 60 });
    const isReported = (program: Program): boolean =>
      new Run(
        {
          ...program,
          nodeCount: 1,
          hasNames: true,
          ownerScope: 'job',
          release,
          isExtending: false,
          cleanUp: undefined,
        },
        true,
      ).play().length > 0;
    expect(samples.some(isReported)).toBe(true);
  },
);
