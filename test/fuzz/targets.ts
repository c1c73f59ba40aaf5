import { deepStrictEqual } from 'node:assert';
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type ByteString, bytesOf } from '../../src/base/byte-string.ts';
import { FencepostError } from '../../src/base/errors.ts';
import { TimeLimitExceeded } from '../../src/base/meter.ts';
import { Config, readSettings } from '../../src/config/config.ts';
import { backupHashBytes } from '../../src/recovery/backup-format.ts';
import { readBackup } from '../../src/recovery/restore.ts';
import { encodeReply } from '../../src/resp/reply.ts';
import { OnePartition } from '../commands/one-partition.ts';
import { lockScripts } from '../commands/scripting/lock-scripts.ts';
import { Connection } from '../harness/connection.ts';
import type { Prng } from '../harness/prng.ts';
import { requestOf } from '../harness/request.ts';
import { runFencepost } from '../harness/run-command.ts';
import { startServer } from '../harness/server-process.ts';
import { parse } from '../resp/request-bytes.ts';
import { generateScript } from '../script/generate.ts';
import { messagePackScript, structScript } from '../script/generate-binary.ts';

/** A parser, and valid inputs for it. */
export interface Target {
  readonly samples: readonly ByteString[];
  /**
   * Returns whether the input was accepted.
   *
   * @throws if the parser fails in another way than it documents
   */
  readonly run: (input: ByteString) => boolean | Promise<boolean>;
}

type CreateTarget = (prng: Prng, folder: string) => Target | Promise<Target>;

export const targets: Readonly<Record<string, CreateTarget>> = { resp, lua, config, backup };

/** The result must not depend on how the bytes arrive. */
function resp(prng: Prng): Target {
  const requests = [['PING'], ['SET', 'k', 'a\r\nb', 'NX', 'PX', '100'], ['GET', 'x'.repeat(300)]];
  const inline = ['SET "a\\x41 b" \'c\'\r\n', 'PING\n', '*0\r\n', '*-1\r\n'];
  const single = [...requests.map(requestOf), ...inline];
  return {
    samples: [...single, single.join('')],
    run(input) {
      const cut = prng.below(input.length + 1);
      const whole = parse([input]);
      deepStrictEqual(parse([input.slice(0, cut), input.slice(cut)]), whole);
      return whole.violation === undefined;
    },
  };
}

/** Every source gives a reply that can be encoded. */
function lua(prng: Prng): Target {
  const generated = [generateScript, structScript, messagePackScript].flatMap((generate) =>
    Array.from({ length: 300 }, () => generate(prng)),
  );
  let partition = new OnePartition();
  return {
    samples: [...lockScripts.map(({ source }) => source), ...generated],
    run(input) {
      if (prng.oneIn(100)) partition = new OnePartition();
      try {
        const reply = partition.run('EVAL', input, '2', 'k', 'other', 'owner', '1000', '{"a":[1]}');
        encodeReply(reply, prng.oneIn(2) ? 2 : 3);
        return reply.kind !== 'error';
      } catch (thrown) {
        if (!(thrown instanceof TimeLimitExceeded)) throw thrown;
        partition = new OnePartition();
        return false;
      }
    },
  };
}

function config(): Target {
  const lines = [
    ...['# A comment', 'port 7400', 'bind 127.0.0.1 -::1', 'requirepass "p\\xc3\\xa4 ss"'],
    ...["dir './data'", 'maxmemory 100mb', 'loglevel notice', 'lease-guard 0.5', 'save 900 1'],
    ...['notify-keyspace-events Ex', 'peers 1=a:1,2=b:2', 'user bob on >x +@all ~*', 'include b'],
  ];
  const texts = [...lines, ...['\n', '\r\n', '\r'].map((end) => lines.slice(0, 10).join(end))];
  const wide = texts.map((text) => Buffer.from(`\ufeff${text}`, 'utf16le').toString('latin1'));
  return {
    samples: [...texts, ...wide],
    run: (input) =>
      isAccepted(() => {
        const sources = { flags: { config: 'a' }, environment: {}, readFile: () => bytesOf(input) };
        return new Config(readSettings(sources));
      }),
  };
}

/** The file gets the right hash, because otherwise no input would reach the decoders. */
async function backup(_prng: Prng, folder: string): Promise<Target> {
  const file = join(folder, 'backup');
  return {
    samples: [(await takeBackup(file)).slice(0, -backupHashBytes)],
    run(input) {
      const bytes = bytesOf(input);
      writeFileSync(file, Buffer.concat([bytes, createHash('sha256').update(bytes).digest()]));
      return isAccepted(() => readBackup(file));
    },
  };
}

async function takeBackup(file: string): Promise<ByteString> {
  const server = await startServer();
  const client = await Connection.open(server.port);
  const lines = ['KLOCK a me 900000', 'KLOCK b me 900000 SHARED', 'HSET h f 1', 'KFENCE r 1'];
  await client.sendAll([
    ...lines.map((line) => line.split(' ')),
    ['SADD', 's', ...'abcdefghi'],
    ['SCRIPT', 'LOAD', 'return 1'],
  ]);
  client.close();
  await runFencepost(['backup', file, '--node', `127.0.0.1:${server.port}`]);
  await server.stop();
  return readFileSync(file, 'latin1');
}

async function isAccepted(read: () => unknown): Promise<boolean> {
  try {
    await read();
    return true;
  } catch (failure) {
    if (failure instanceof FencepostError) return false;
    throw failure;
  }
}
