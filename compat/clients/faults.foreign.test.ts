import { hostname } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, onTestFailed, test } from 'vitest';
import { askOnce } from '../../test/harness/connection.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { findingsIn } from '../../test/harness/findings.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { type Balancer, startHaproxy, usesAllNodes } from '../harness/haproxy.ts';
import { Access } from './access.ts';
import { Database } from './database.ts';
import { Driver } from './driver.ts';
import type { Form } from './form.ts';
import { prepareForms } from './forms.ts';
import { Program } from './program.ts';

/*
 * Each client gets three nodes with TLS, and has 105 workers in three processes: one with Sentinel,
 * one in cluster mode, and one behind HAProxy. The clients take turns, because the TLS handshakes
 * of all their processes together overload a small machine.
 */

const forms = await prepareForms();
const isWanted = forms.length > 0 && !lacks('haproxy') && !lacks('sqlite');
const stepMsMax = 60_000;
/** Longer than the clients' timeout, and than the time between two extensions. */
const freezeMs = 20_000;

const tlsPorts = new Map<number, number>();
const rows: Record<string, object> = {};
let program: Program;
let access: Access;
let group: NodeGroup;
let balancer: Balancer;
let database: Database;

afterAll(() => console.table(rows));

describe.skipIf(!isWanted).each(forms)('the workers in $title', (form) => {
  beforeAll(async () => {
    access = new Access();
    group = await NodeGroup.choose({
      partitionCount: 1,
      args: access.args,
      flagsOf: (port) => ['--http-port', `${port}`, '--tls-port', `${tlsPorts.get(port)}`],
    });
    for (const id of group.ids) tlsPorts.set(group.sparePortOf(id), await reservePorts(1));
    await group.startAll();
    await group.leaders();
    balancer = await startHaproxy(group, { tls: { portOf: tlsPortOf, ca: access.login.ca } });
    await untilHealthy();
    database = new Database();
    program = new Program(form, await startDrivers(form), database);
  });

  afterAll(async () => {
    await Promise.all(program?.drivers.map((each) => each.stop()) ?? []);
    await balancer?.process.end('SIGKILL');
    await group?.stop();
    database?.close();
    access?.authority.remove();
  });

  test('work through a killed leader, a frozen one and a rolling restart', async () => {
    onTestFailed(() => console.log(program.figures, [...program.problems].slice(0, 10)));
    program.start();
    await untilWorking();
    await failLeader('killed', 5_000);
    await failLeader('frozen', freezeMs);
    for (const id of group.ids) {
      await group.end(id, 'SIGTERM');
      await group.start(id);
      await untilHealthy();
      await untilWorking();
    }
    await program.stop();

    const row = await rowOf(program);
    rows[form.title] = row;
    const zeros = Object.fromEntries(Object.keys(row).map((column) => [column, 0]));
    expect(row).toEqual({ ...zeros, jobs: row.jobs });
  }, 600_000);

  test('learn of their loss after a pause', async () => {
    const [paused, , other] = program.drivers;
    if (paused === undefined || other === undefined) throw new Error('the program is missing');
    const [name, times] = [`app:paused:${form.form}`, { ttlMs: 3_000, waitMs: stepMsMax }];
    const late = paused.hold(name, times);
    const token = (await late.token) ?? 0;
    expect(await database.write(name, token)).toBe(true);
    paused.signal('SIGSTOP');
    const successor = other.hold(name, times);
    expect(await database.write(name, (await successor.token) ?? 0)).toBe(true);
    // The job's first step after the pause is a write.
    const write = late.write();
    paused.signal('SIGCONT');
    expect((await write)?.isLost ?? (await late.lost)).toBe(true);
    expect(await late.lost).toBe(true);
    expect(await database.write(name, token)).toBe(false);
    expect([await late.end('finish'), await successor.end('finish')]).toEqual(['lost', 'ok']);
  });
});

function tlsPortOf(id: number): number {
  return tlsPorts.get(group.sparePortOf(id)) ?? 0;
}

function startDrivers(form: Form): Promise<readonly Driver[]> {
  const ports = group.ids.map(tlsPortOf);
  const addresses = [
    { name: `sentinel-${form.form}`, mode: 'sentinel', ports },
    { name: `cluster-${form.form}`, mode: 'cluster', ports: ports.toReversed() },
    { name: `haproxy-${form.form}`, mode: 'address', ports: [balancer.port] },
  ] as const;
  return Promise.all(addresses.map((each) => Driver.start(form, { ...each, ...access.login })));
}

/** Makes the node of HAProxy's clients the leader, so that its failure hits every process. */
async function failLeader(kind: 'killed' | 'frozen', ms: number): Promise<void> {
  const counts = await Promise.all(
    group.ids.map(async (id) => (await clientsOf(id)).split('name=haproxy-').length),
  );
  const victim = counts.indexOf(Math.max(...counts)) + 1;
  await eventually(`node ${victim} leads`, stepMsMax, async () => {
    await group.ask(victim, 'FENCEPOST', 'TRANSFER', 'ALL', String(victim));
    await delay(3_000);
    return (await group.leader()) === victim || undefined;
  });
  // A Sentinel client keeps a node that forwards its commands, until its connection closes.
  const { form, drivers } = program;
  const names = drivers.map(({ settings: { mode, name }, pid }) =>
    // With Sentinel, the TypeScript client's `name` is the master's, so it keeps its default.
    form.form === 'typescript' && mode === 'sentinel' ? `${hostname()}:${pid}` : name,
  );
  await eventually(`every process uses node ${victim}`, stepMsMax, async () => {
    const clients = await clientsOf(victim);
    if (names.every((name) => clients.includes(`name=${name} `))) return true;
    for (const id of group.ids.filter((other) => other !== victim)) {
      await group.ask(id, 'CLIENT', 'KILL', 'USER', 'app');
    }
    return await delay(3_000, undefined);
  });
  await group.inject(kind, victim);
  expect(await askOnce(group.place(victim), ['PING'], 1_000)).toBeUndefined();
  await delay(ms - 1_000);
  await group.heal();
  await untilHealthy();
  await untilWorking();
}

async function clientsOf(id: number): Promise<string> {
  return String(await group.ask(id, 'CLIENT', 'LIST'));
}

async function untilHealthy(): Promise<void> {
  for (const id of group.ids) {
    const look = async () => typeof (await group.ask(id, 'DBSIZE')) === 'number' || undefined;
    await eventually(`node ${id} accepts commands`, stepMsMax, look);
  }
  await eventually('HAProxy uses all nodes', stepMsMax, () => usesAllNodes(balancer) || undefined);
}

/** Waits until the program has finished a hundred further jobs. */
async function untilWorking(): Promise<void> {
  const count = program.figures.jobs + 100;
  await eventually(
    'the program works',
    stepMsMax,
    () => program.figures.jobs >= count || undefined,
  );
}

async function rowOf({ figures, prefix }: Program) {
  const left = await group.ask(1, 'KEYS', `${prefix}*`);
  const findings = findingsIn(await group.ask(1, 'KDOCTOR'));
  const serious = findings.filter(({ isSerious, key }) => isSerious && key.startsWith(prefix));
  const leftCount = Array.isArray(left) ? left.length : Number.NaN;
  return { ...figures, 'locks left': leftCount, 'serious findings': serious.length };
}
