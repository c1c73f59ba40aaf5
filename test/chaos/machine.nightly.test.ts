import { spawnSync } from 'node:child_process';
import { closeSync, existsSync, fsyncSync, openSync, writeSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { findAbilities } from './abilities.ts';
import { NamespaceNetwork } from './namespaces.ts';
import { openDisk } from './volume.ts';

/**
 * Checks that the fault injection works: cut links drop packets, and unsynced data is lost in a
 * power loss.
 */
const abilities = findAbilities();
for (const [name, ability] of Object.entries(abilities)) {
  if (ability !== true) process.stderr.write(`skipped: ${name}: ${ability}\n`);
}

describe.skipIf(abilities.namespaces !== true)('network namespaces', () => {
  let network: NamespaceNetwork;
  beforeAll(async () => {
    network = await NamespaceNetwork.open({ nodeIds: [1, 2, 3], proxies: false, seed: 1 });
  });
  afterAll(async () => {
    await network.close();
  });

  /** Tests one direction of a link. Uses UDP, because a datagram needs no reply. */
  function passes(from: number, to: number): boolean {
    const target = network.places.find(({ nodeId }) => nodeId === to);
    const source = network.places.find(({ nodeId }) => nodeId === from);
    if (target === undefined || source === undefined) throw new RangeError('no such node');
    const receive =
      "const s = require('node:dgram').createSocket('udp4');" +
      "s.on('message', () => process.exit(7));" +
      `s.bind(9000, '${target.host}', () => setTimeout(() => process.exit(0), 1000));`;
    const send = `while sleep 0.05; do echo hello > /dev/udp/${target.host}/9000; done`;
    const script =
      `${source.wrapper.join(' ')} bash -c '${send}' 2>/dev/null & ` +
      `${target.wrapper.join(' ')} ${process.execPath} -e "${receive}"; result=$?; ` +
      'kill $!; exit $result';
    return spawnSync('bash', ['-c', script]).status === 7;
  }

  test('a link can be cut in one direction and restored', async () => {
    expect(passes(1, 2)).toBe(true);
    await network.cut([{ from: 1, to: 2 }]);
    expect([passes(1, 2), passes(2, 1), passes(1, 3)]).toEqual([false, true, true]);
    await network.cut([]);
    expect(passes(1, 2)).toBe(true);
  });

  test('concurrent runs use separate namespaces, and each run removes its own', async () => {
    const other = await NamespaceNetwork.open({ nodeIds: [1, 2], proxies: false, seed: 1 });
    const listed = (): string => spawnSync('ip', ['netns', 'list'], { encoding: 'utf8' }).stdout;
    const both = [...network.names, ...other.names];
    expect(both.filter((name) => listed().includes(name))).toEqual(both);
    await other.close();
    expect(both.filter((name) => listed().includes(name))).toEqual(network.names);
    expect(passes(1, 2)).toBe(true);
  });
});

describe.skipIf(abilities.ownDisks !== true)('a disk after a power loss', () => {
  let root = '';
  beforeAll(async () => {
    root = await mkdtemp(join(tmpdir(), 'fencepost-power-'));
  });
  afterAll(async () => {
    await rm(root, { recursive: true, force: true });
  });

  function write(path: string, isSynced: boolean): void {
    const file = openSync(path, 'w');
    writeSync(file, 'x'.repeat(10_000));
    if (isSynced) fsyncSync(file);
    closeSync(file);
  }

  function syncFolder(path: string): void {
    const folder = openSync(path, 'r');
    fsyncSync(folder);
    closeSync(folder);
  }

  test('keeps only synced data', async () => {
    const volume = await openDisk(join(root, 'node-1'));
    try {
      write(join(volume.folder, 'synced'), true);
      syncFolder(volume.folder);
      write(join(volume.folder, 'lost'), false);
      volume.failPower();
      expect(() => write(join(volume.folder, 'later'), true)).toThrow();
      volume.restore();
      expect(existsSync(join(volume.folder, 'synced'))).toBe(true);
      expect(existsSync(join(volume.folder, 'lost'))).toBe(false);
    } finally {
      await volume.remove();
    }
  });
});
