import path from 'node:path';
import { expect } from 'vitest';
import { isVoteRecord } from '../../src/policies/redlock/vote-record.ts';
import { readBackup } from '../../src/recovery/restore.ts';
import { symfonyScripts } from '../comparison/scripts.ts';
import type { NodeGroup } from '../harness/node-group.ts';
import { releaseScript } from '../harness/request.ts';
import { runFencepost } from '../harness/run-command.ts';

/** The value of `--unique-owners` that these locks need. */
export const uniqueOwners = 'redlock:*';

const owner = 'a-unique-random-owner';
const day = String(24 * 60 * 60 * 1000);

/** Each array lists the nodes through which the owner sends a request. */
interface Shape {
  readonly name: string;
  readonly acquired: readonly number[];
  /** An old release through these nodes leaves a majority. */
  readonly old: readonly number[];
  /** A further release through this node leaves none. */
  readonly deciding: number;
}

const shapes: readonly Shape[] = [
  { name: 'three', acquired: [1, 2, 3], old: [1], deciding: 2 },
  { name: 'two', acquired: [1, 2], old: [3], deciding: 1 },
  { name: 'zset', acquired: [1, 2, 3], old: [3], deciding: 2 },
  { name: 'one', acquired: [2], old: [], deciding: 2 },
];

/** One lock of each shape, which a Redlock client holds in a cluster of three nodes. */
export class ListLocks {
  readonly #group: NodeGroup;
  readonly #name: string;

  constructor(group: NodeGroup, name: string) {
    this.#group = group;
    this.#name = name;
  }

  async acquire(): Promise<void> {
    for (const shape of shapes) {
      const key = this.#keyOf(shape);
      const [args, reply] =
        shape.name === 'zset'
          ? [['EVAL', symfonyScripts.write, '1', key, '0', owner, day], 1]
          : [['SET', key, owner, 'NX', 'PX', day], 'OK'];
      for (const id of shape.acquired) expect(await this.#group.ask(id, ...args), key).toBe(reply);
    }
  }

  async expectHeld(): Promise<void> {
    for (const key of shapes.map((shape) => this.#keyOf(shape))) {
      expect(await this.#group.ask(1, 'PTTL', key), key).toBeGreaterThan(Number(day) / 2);
    }
  }

  async surviveOldRelease(): Promise<void> {
    for (const shape of shapes) {
      for (const id of shape.old) await this.#release(shape, id);
    }
    await this.expectHeld();
  }

  /** Follows `surviveOldRelease`. The last releases remove the votes that outlive the lease. */
  async release(): Promise<void> {
    await this.expectHeld();
    for (const shape of shapes) {
      const { acquired, old, deciding } = shape;
      const key = this.#keyOf(shape);
      await this.#release(shape, deciding);
      expect(await this.#group.ask(1, 'EXISTS', key), key).toBe(0);
      for (const id of acquired) {
        if (id !== deciding && !old.includes(id)) await this.#release(shape, id);
      }
    }
  }

  async #release(shape: Shape, id: number): Promise<void> {
    const script = shape.name === 'zset' ? symfonyScripts.release : releaseScript;
    const key = this.#keyOf(shape);
    const reply = await this.#group.ask(id, 'EVAL', script, '1', key, owner);
    // Symfony ignores this reply.
    if (shape.name === 'zset') expect(reply).not.toBeInstanceOf(Error);
    else expect(reply, key).toBe(1);
  }

  #keyOf({ name }: Shape): string {
    return `redlock:${this.#name}:${name}`;
  }
}

let backupCount = 0;

/** Returns the names of all vote records. No command shows them, so this reads a new backup. */
export async function listVoteRecords(group: NodeGroup): Promise<readonly string[]> {
  const file = path.join(group.folder, `votes-backup-${backupCount++}`);
  const node = `127.0.0.1:${group.portOf(1)}`;
  const { code, stderr } = await runFencepost(['backup', file, '--node', node]);
  expect(code, stderr).toBe(0);
  const { partitions } = await readBackup(file);
  return partitions.flatMap(({ committed }) =>
    [...committed.list(committed.hiddenDatabaseOf(0))]
      .filter((lease) => isVoteRecord(committed, lease))
      .map(({ key }) => key),
  );
}
