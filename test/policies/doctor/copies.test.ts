import { assert, describe, expect, test } from 'vitest';
import { Copies } from '../../../src/policies/doctor/copies.ts';
import { symfonyScripts } from '../../comparison/scripts.ts';
import { Clinic, EXTEND, Patient, RANDOM_A, RANDOM_B, RELEASE } from './clinic.ts';

const hourMs = 3_600_000;

interface Setup {
  readonly databases: readonly number[];
  readonly library?: 'sorted set' | 'an owner for each server' | 'plain DEL';
  readonly usesRedlockPort?: boolean;
  readonly guard?: string;
}

/** A Redlock client of the key `k`. A method uses all addresses, or those of some databases. */
class Worker {
  readonly #setup: Setup;
  readonly #name: string;
  readonly #clients: readonly { db: number; client: Patient }[];
  #attempt = 0;

  constructor({ cluster }: Clinic, name: string, setup: Setup) {
    this.#setup = setup;
    this.#name = name;
    this.#clients = setup.databases.map((db, at) => {
      const node = cluster.node(1 + (at % cluster.ids.length));
      const client = new Patient(setup.usesRedlockPort ? node.openRedlockPort() : node.open());
      client.say(`CLIENT SETNAME ${name}`);
      client.say(`SELECT ${db}`);
      return { db, client };
    });
  }

  take(ttlMs: number, databases?: readonly number[]): number {
    this.#attempt += 1;
    return this.retake(ttlMs, databases);
  }

  retake(ttlMs: number, databases?: readonly number[]): number {
    return this.#count(databases, (client, owner) =>
      this.#setup.library === 'sorted set'
        ? client.eval(symfonyScripts.write, `k 0 ${owner} ${ttlMs}`)
        : client.say(`SET k ${owner} NX PX ${ttlMs}`),
    );
  }

  extend(ttlMs: number, databases?: readonly number[]): number {
    return this.#count(databases, (client, owner) =>
      this.#setup.library === 'sorted set'
        ? client.eval(symfonyScripts.extend, `k 0 ${owner} ${ttlMs}`)
        : client.eval(EXTEND, `k ${owner} ${ttlMs}`),
    );
  }

  release(databases?: readonly number[]): number {
    const { library } = this.#setup;
    const script = library === 'sorted set' ? symfonyScripts.release : RELEASE;
    return this.#count(databases, (client, owner) =>
      library === 'plain DEL' ? client.say('DEL k') : client.eval(script, `k ${owner}`),
    );
  }

  runJobs(count: number, databases?: readonly number[]): void {
    for (let job = 0; job < count; job += 1) {
      this.take(hourMs, databases);
      this.release(databases);
    }
  }

  #count(only: readonly number[] | undefined, send: (to: Patient, owner: string) => unknown) {
    return this.#clients.filter(({ db, client }) => {
      const server = this.#setup.library === 'an owner for each server' ? db : '';
      const owner = `${RANDOM_A}-${this.#name}-${this.#attempt}-${server}`;
      return only?.includes(db) !== false && send(client, owner);
    }).length;
  }
}

function start(setup: Setup, nodeCount = setup.usesRedlockPort ? 3 : 1) {
  const clinic = new Clinic({ nodeCount, ...(setup.guard && { guard: setup.guard }) });
  return { clinic, a: new Worker(clinic, 'a', setup), b: new Worker(clinic, 'b', setup) };
}

/** Returns the summary without the counts, which depend on the number of copies. */
function verdictsOf(clinic: Clinic): readonly string[] {
  return clinic.summary().map((line) => line.replace(/ \d+/, ''));
}

const three = { databases: [1, 2, 3] };

describe.each<Setup>([
  three,
  { databases: [0, 1, 2] },
  { databases: [0, 1, 2, 3, 4] },
  { ...three, usesRedlockPort: true },
  { ...three, guard: '*' },
  { ...three, library: 'sorted set' },
  { ...three, library: 'an owner for each server' },
  { databases: [2, 1, 0], library: 'an owner for each server' },
])('the list %j', (setup) => {
  const minority = setup.databases.slice(0, setup.databases.length >> 1);
  const majority = setup.databases.slice(minority.length);

  test('may lose a minority of its copies to a rival', () => {
    const { clinic, a, b } = start(setup);
    a.take(1_000);
    a.extend(9_000, majority);
    clinic.wait(1_500);
    expect(b.take(9_000)).toBe(minority.length);
    expect(a.extend(9_000)).toBe(majority.length);
    expect(a.release()).toBe(majority.length);
    expect(verdictsOf(clinic.wait(4_000))).toEqual([]);
  });

  test.each([950, 1_500])('may release a minority of its copies after %i of 1000 ms', (ms) => {
    const { clinic, a, b } = start(setup);
    a.take(1_000);
    a.release(majority);
    clinic.wait(ms);
    b.take(9_000);
    a.release(minority);
    expect(verdictsOf(clinic)).toEqual([]);
  });

  test('is reported if its holder is late', () => {
    const { clinic, a, b } = start(setup);
    a.take(1_000, setup.databases);
    clinic.wait(1_500);
    b.take(9_000, majority);
    a.release();
    expect(verdictsOf(clinic)).toEqual(['late-holder a !']);
  });

  test('is reported if its holder is nearly late', () => {
    const { clinic, a } = start(setup);
    a.take(1_000);
    for (const db of setup.databases) {
      clinic.wait(20);
      a.extend(4_000, [db]);
    }
    clinic.wait(3_700);
    a.extend(4_000);
    expect(verdictsOf(clinic)).toEqual(['close-call a']);
  });

  test('is stuck only while leftover copies are a majority', () => {
    const { clinic, a, b } = start(setup);
    a.runJobs(5);
    a.take(hourMs);
    a.release(majority);
    b.runJobs(2);
    expect(verdictsOf(clinic.wait(70_000))).toEqual([]);
    b.take(hourMs);
    b.release(majority.slice(1));
    a.runJobs(1);
    expect(verdictsOf(clinic.wait(70_000))).toEqual(['stuck-lock a', 'stuck-lock b']);
    expect(String(clinic.groups()[0]?.remedy).match(/--token/g)).toHaveLength(majority.length);
    b.release();
    expect(verdictsOf(clinic.wait(2_000))).toEqual([]);
  });
});

test('a rival that got only one copy is no victim of a late holder', () => {
  const { clinic, a, b } = start(three);
  a.take(1_000);
  a.extend(2_000, [1, 2]);
  clinic.wait(1_500);
  b.runJobs(1);
  clinic.wait(1_000);
  a.release();
  expect(verdictsOf(clinic)).toEqual(['late-holder a']);
});

test('a holder may lose one copy after another, if it acquires them again', () => {
  const { clinic, a } = start(three);
  a.take(1_000);
  a.extend(2_000, [1, 2]);
  clinic.wait(1_500);
  a.retake(9_000, [3]);
  a.extend(9_000, [1]);
  clinic.wait(1_000);
  a.release();
  expect(verdictsOf(clinic)).toEqual([]);
});

test('a new leader knows the list', () => {
  const { clinic, a } = start(three, 3);
  a.runJobs(1);
  clinic.cluster.lead(2).run(1_000);
  a.take(1_000, [3]);
  clinic.wait(1_500);
  a.release();
  expect(verdictsOf(clinic)).toEqual([]);
});

test.each([1, 3])('a copy in database %i that is older than the known list is not stuck', (db) => {
  const { clinic, a, b } = start(three);
  a.take(hourMs, [db]);
  b.runJobs(5);
  expect(verdictsOf(clinic.wait(70_000))).toEqual([]);
});

test('a restarted node learns a list from the first change of one copy', () => {
  const { clinic, a } = start(three);
  a.take(9_000);
  const { committed } = clinic.cluster.node(1).partition(1).keyspace;
  const copies = new Copies(1, () => 0);
  copies.noteDatabases(committed);
  const copy = committed.find(3, 'k');
  assert(copy !== undefined);
  copies.learn(copy, (db, key) => committed.find(db, key), 0);
  expect(copies.databasesOf(copy)).toEqual([1, 2, 3]);
});

test('failed attempts do not count as short jobs', () => {
  const { clinic, a, b } = start(three);
  a.take(hourMs, [1, 2]);
  b.runJobs(10);
  expect(verdictsOf(clinic.wait(70_000))).toEqual([]);
});

test.each([[[0, 1, 2]], [[0, 1, 2, 3, 4]]])('the first vote of %j may be split', (databases) => {
  const { clinic, a, b } = start({ databases }, 3);
  b.take(9_000, [0]);
  a.take(9_000, [1, 2, 3]);
  clinic.wait(500);
  b.retake(9_000, [1, 2, 3, 4]);
  a.release();
  b.release([1, 2, 3, 4]);
  expect(verdictsOf(clinic.wait(4_000))).toEqual([]);
});

test.each([
  [[1], [2]],
  [[1, 2, 3], [4]],
  [
    [1, 2, 3],
    [4, 5, 6],
  ],
])('unrelated programs in the databases %j and %j get their own findings', (one, other) => {
  const { clinic, a } = start({ databases: one });
  const b = new Worker(clinic, 'b', { databases: other });
  a.take(9_000);
  b.take(1_000);
  clinic.wait(1_500);
  b.release();
  expect(verdictsOf(clinic.wait(4_000))).toEqual(['late-holder b']);
});

test.each([
  [[1, 2], []],
  [[], ['late-holder a']],
])('the guard protects each copy from a late DEL, after releases in %j', (inTime, verdicts) => {
  const { clinic, a, b } = start({ ...three, library: 'plain DEL', guard: '*' });
  a.take(1_000);
  a.release(inTime);
  clinic.wait(1_500);
  b.take(9_000);
  expect(a.release(three.databases.slice(inTime.length))).toBe(0);
  expect([b.release(), a.take(9_000), a.release()]).toEqual([3, 3, 3]);
  expect(verdictsOf(clinic)).toEqual(verdicts);
});

describe.each<Setup>([
  three,
  { databases: [1, 2, 3, 4, 5] },
  { ...three, library: 'sorted set' },
  { ...three, library: 'an owner for each server' },
])('a holder in database 0, and the list %j', (setup) => {
  test.each(['a', 'old'])('are reported if %s comes second, however briefly', (second) => {
    const { clinic, a } = start(setup, 3);
    const old = new Worker(clinic, 'old', { ...setup, databases: [0] });
    const workers = second === 'a' ? [old, a] : [a, old];
    for (const worker of workers) worker.take(9_000);
    for (const worker of workers) worker.release();
    clinic.wait(4_000).cluster.lead(2);
    expect(clinic.summary()).toEqual([`mixed-databases ${second} 1`]);
    expect(clinic.groups()[0]?.remedy).toContain('docs/use/redlock.md');
  });

  test('are not reported if the list has only a minority', () => {
    const { clinic, a, b } = start(setup);
    a.runJobs(1);
    clinic.billing.say(`SET k ${RANDOM_B} NX PX 9000`);
    a.take(9_000, [1, 4]);
    b.take(9_000, [2, 5]);
    expect(clinic.wait(4_000).summary()).toEqual([]);
  });
});
