import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { CriticalSection } from '../../checker/critical-section.ts';
import { elapse } from '../../harness/elapse.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import {
  buildRelease,
  lacksRelease,
  lastRelease,
  lastReleaseVersion,
} from '../../harness/release-build.ts';

/** No lease expires during the test, so a lock that is left behind stops all its waiters. */
const patient = { ttlMs: 600_000, waitMs: 600_000 };
const names = ['a', 'b', 'c'];
const callersPerName = 10;

test.skipIf(lacksRelease(lastRelease))(
  'old and new clients share the same locks while their cluster is upgraded',
  { timeout: 900_000 },
  async () => {
    const build = await buildRelease(lastRelease);
    const group = await NodeGroup.start({ build, partitionCount: 2 });
    onTestFinished(() => group.stop());
    const old = await import(pathToFileURL(join(build, 'dist/client/client.js')).href);
    expect(old.FencepostClient).not.toBe(FencepostClient);
    const load = new Callers();
    onTestFinished(() => load.close());
    for (const first of group.ids) {
      const ids = [first, ...group.ids.filter((id) => id !== first)];
      const options = {
        nodes: ids.map((id) => `127.0.0.1:${group.portOf(id)}`),
        timeoutMs: 30_000,
      };
      load.add(`old ${first}`, new old.FencepostClient(options));
      load.add(`new ${first}`, new FencepostClient(options));
    }
    await load.progress();

    group.useBuild(repositoryFolder());
    for (const id of group.ids) {
      expect(await versionOf(group, id)).toBe(lastReleaseVersion);
      expect(await load.countWaiters()).toBeGreaterThan(callersPerName);
      await group.end(id, 'SIGTERM');
      await load.progress();
      await group.start(id);
      await expect.poll(async () => (await group.runClusterCommand(id, 'status')).code).toBe(0);
      expect(await versionOf(group, id)).toBe(fencepostVersion);
      // A new leader serves the other nodes, and then the other way round.
      for (const leader of [id, (id % 3) + 1]) {
        await expect
          .poll(() => group.ask(id, 'FENCEPOST', 'TRANSFER', 'ALL', `${leader}`))
          .toBe('OK');
        await load.progress();
      }
    }

    await load.finish();
    expect(load.problems).toEqual([]);
    await expect.poll(() => group.ask(1, 'KEYS', '*')).toEqual([]);
  },
);

async function versionOf(group: NodeGroup, id: number): Promise<string | undefined> {
  return /^fencepost_version:(\S+)/m.exec(String(await group.ask(id, 'INFO')))?.[1];
}

/** Each client has several callers for each lock, which take it in turns. */
class Callers {
  readonly #clients: FencepostClient[] = [];
  readonly #sections = names.map((name) => ({ name, section: new CriticalSection() }));
  readonly #failures: string[] = [];
  readonly #loops: Promise<void>[] = [];
  readonly #callers: string[] = [];
  readonly #served = new Set<string>();
  #isFinished = false;

  get problems(): readonly string[] {
    return [...this.#failures, ...this.#sections.flatMap(({ section }) => section.violations)];
  }

  add(label: string, client: FencepostClient): void {
    this.#clients.push(client);
    for (const { name, section } of this.#sections) {
      for (let at = 0; at < callersPerName; at += 1) {
        const caller = `${label}, ${name} ${at}`;
        this.#callers.push(caller);
        const work = async ({ token }: { token: number }) => {
          section.enter(caller, token);
          await elapse(1);
          section.leave(caller);
          this.#served.add(caller);
        };
        this.#loops.push(this.#repeat(caller, () => client.using(name, patient, work)));
      }
    }
  }

  /** Waits until every caller has had its lock again. */
  async progress(): Promise<void> {
    this.#served.clear();
    const state = () => [...this.problems, ...this.#callers.filter((it) => !this.#served.has(it))];
    await expect.poll(state, { timeout: 60_000 }).toEqual([]);
  }

  async countWaiters(): Promise<number> {
    const locks = await Promise.all(names.map((name) => this.#clients[1]?.get(name)));
    return locks.reduce((sum, lock) => sum + (lock?.waiters ?? 0), 0);
  }

  async finish(): Promise<void> {
    this.#isFinished = true;
    await Promise.all(this.#loops);
  }

  async close(): Promise<void> {
    this.#isFinished = true;
    await Promise.all(this.#clients.map((client) => client.close()));
  }

  async #repeat(caller: string, takeTurn: () => Promise<void>): Promise<void> {
    try {
      while (!this.#isFinished) await takeTurn();
    } catch (failure) {
      this.#failures.push(`${caller}: ${failure}`);
    }
  }
}
