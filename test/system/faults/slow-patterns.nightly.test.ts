import { expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../harness/connection.ts';
import { startServer } from '../../harness/server-process.ts';

const words = Array.from({ length: 400 }, (_, at) =>
  (Math.imul(at + 1, 0x9e3779b1) >>> 0).toString(36),
);

test.each(['guard-locks', 'unique-owners'])(
  'the log warns once for each list in %s that fills the automaton',
  async (setting) => {
    const slow = words.map((word) => `*:${word}:*:lock`).join(' ');
    const variable = `FENCEPOST_${setting.toUpperCase().replace('-', '_')}`;
    const server = await startServer({ env: { [variable]: slow } });
    onTestFinished(async () => void (await server.stop()));
    const connection = await Connection.open(server.port);
    onTestFinished(() => connection.close());
    let round = 0;
    const lockAll = async (): Promise<void> => {
      round += 1;
      const keys = words.map((word) => `app:${word}:${round}:lock`);
      const locks = keys.map((key) => ['SET', key, 'me', 'NX', 'PX', '60000']);
      // A single node reads unique-owners only when an owner repeats its request.
      await connection.sendAllRaw([...locks, ...locks]);
    };

    await lockAll();
    for (const patterns of [words.map((word) => `app:${word}:*`).join(' '), slow]) {
      await connection.sendRaw('CONFIG', 'SET', setting, patterns);
      await lockAll();
    }
    await server.stop();
    // The list of prefixes in between causes no warning.
    const warning = new RegExp(`${setting} has too many .* use fewer patterns, or prefixes`, 'g');
    expect(server.output.match(warning)).toHaveLength(2);
  },
);
