import { Redis } from 'ioredis';
import { expect, onTestFinished, test } from 'vitest';
import { protocolVersions } from '../../../src/base/versions.ts';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { blocksOf, oldBlocksOf } from '../../harness/manual.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import {
  buildRelease,
  lacksRelease,
  lastRelease,
  lastReleaseVersion,
} from '../../harness/release-build.ts';
import { Site } from '../../harness/site.ts';
import { Callers } from './callers.ts';

/* Old and new clients share the same locks while the nodes change their version one by one. */

const slow = { timeout: 1_800_000 };
const ids = [1, 2, 3];
const untilOk = 'fencepost cluster status --wait';

test.skipIf(lacksRelease(lastRelease))(
  'a cluster with default settings is upgraded under load, and goes back',
  slow,
  async () => {
    const old = await buildRelease(lastRelease);
    const group = await NodeGroup.start({ build: old, partitionCount: 1 });
    onTestFinished(async ({ task }) => {
      if (task.result?.state === 'fail') console.error(await group.diagnostics());
      await group.stop();
    });
    const nodes = ids.map((id) => ({ host: '127.0.0.1', port: group.portOf(id) }));
    const callers = await Callers.start(old, { nodes });
    const cluster = new ChangingCluster(old, callers, (id, ...args) => group.ask(id, ...args));
    await cluster.check();

    for (const build of [repositoryFolder(), old]) {
      group.useBuild(build);
      for (const id of ids) {
        await group.end(id, 'SIGTERM');
        await callers.progress();
        await group.start(id);
        await expect.poll(async () => (await group.runClusterCommand(id, 'status')).code).toBe(0);
        await cluster.checkChanged(id, build);
      }
    }
    await cluster.finish();
  },
);

test.skipIf(process.platform !== 'linux' || lacksRelease(lastRelease))(
  'the guide upgrades a cluster from `cluster setup` under load, leads back, and upgrades again',
  slow,
  async () => {
    const site = await Site.create();
    onTestFinished(() => site.remove());
    const old = await buildRelease(lastRelease);
    await setUpWithLastRelease(site, old);
    const addressOf = (id: number) => ({ host: site.addressOf(id), port: 7379 });
    const loginOf = (username: string) => ({
      username,
      password: site.read(`${username}.password`).trim(),
      tls: { ca: site.read('ca.crt') },
    });
    const callers = await Callers.start(old, { nodes: ids.map(addressOf), login: loginOf('app') });
    const cluster = new ChangingCluster(old, callers, async (id, command, ...args) => {
      const redis = new Redis({ ...addressOf(id), ...loginOf('admin') });
      return await redis.call(command, ...args).finally(() => redis.disconnect());
    });
    await cluster.check();

    const step = (number: number) => blocksOf(number, 'upgrade').join('');
    const installs = [step(3), ...step(4).trim().split(' &&\n')];
    for (const build of [repositoryFolder(), old, repositoryFolder()]) {
      const version = versionOf(build);
      const paste = (commands: string) =>
        site.asAdmin(build === old ? withOldCommand(commands) : commands);
      site.writeArchive(build, version);
      await site.asAdmin(untilOk);
      await paste(step(2));
      for (const [at, commands] of installs.entries()) {
        await paste(commands);
        await cluster.checkChanged(at + 1, build);
      }
      expect(await paste(step(5))).toContain('matches this folder');
      await expectStatusToShow(site, version);
    }
    await cluster.finish();
  },
);

/** Sends a command to one node, and returns the reply. */
type Ask = (id: number, command: string, ...args: string[]) => Promise<unknown>;

function versionOf(build: string): string {
  return build === repositoryFolder() ? fencepostVersion : lastReleaseVersion;
}

/** Knows which build each node should run. */
class ChangingCluster {
  readonly #builds: string[];
  readonly #callers: Callers;
  readonly #ask: Ask;

  constructor(firstBuild: string, callers: Callers, ask: Ask) {
    this.#builds = ids.map(() => firstBuild);
    this.#callers = callers;
    this.#ask = ask;
  }

  /** Until a release is prepared, only the protocol distinguishes this build from the last one. */
  async check(): Promise<void> {
    const readAll = async (field: string) => {
      const infos = await Promise.all(ids.map((id) => this.#ask(id, 'INFO')));
      return infos.map((info) => new RegExp(`^${field}:(\\S+)`, 'm').exec(String(info))?.[1]);
    };
    expect(await readAll('fencepost_version')).toEqual(this.#builds.map(versionOf));
    const isUpgraded = this.#builds.every((build) => build === repositoryFolder());
    const protocol = isUpgraded ? protocolVersions.current : protocolVersions.oldest;
    await expect
      .poll(() => readAll('cluster_protocol_version'))
      .toEqual(ids.map(() => `${protocol}`));
  }

  /** The changed node leads the others, and then the other way round. */
  async checkChanged(id: number, build: string): Promise<void> {
    this.#builds[id - 1] = build;
    await this.check();
    for (const leader of [id, (id % ids.length) + 1]) {
      await expect
        .poll(() => this.#ask(id, 'FENCEPOST', 'TRANSFER', 'ALL', `${leader}`))
        .toBe('OK');
      await this.#callers.progress();
    }
  }

  async finish(): Promise<void> {
    await this.#callers.finish();
    await expect.poll(() => this.#ask(1, 'KEYS', '*')).toEqual([]);
  }
}

/** Creates a cluster with the last release's command, by its own production guide. */
async function setUpWithLastRelease(site: Site, build: string): Promise<void> {
  site.writeArchive(build, lastReleaseVersion);
  await site.paste(`mkdir old; cp -r ${build}/bin ${build}/dist ${build}/package.json old
    ln -s '${repositoryFolder()}/node_modules' old
    git -C '${repositoryFolder()}' archive ${lastRelease} deploy | tar -x -C old`);
  for (const step of ['1. ', '2. ', '3. ']) {
    await site.paste(withOldCommand(oldBlocksOf(step, 'production').join('')));
  }
}

function withOldCommand(commands: string): string {
  return commands.replace(/^fencepost /gm, 'node old/bin/fencepost.js ');
}

async function expectStatusToShow(site: Site, version: string): Promise<void> {
  const lines = async () => (await site.asAdmin(untilOk)).split('\n');
  const nodes = async () => (await lines()).filter((line) => line.endsWith(` ${version}`));
  await expect.poll(nodes).toHaveLength(ids.length);
}
