import { describe, expect, test } from 'vitest';
import { askOnce } from '../../test/harness/connection.ts';
import { withServer } from '../harness/target.ts';
import { javaClasspath, pathOf, prepareGo, prepareJava, preparePython } from './forms.ts';
import { run } from './run.ts';

/* Runs the programs in `examples`, and the linters and type checkers of their languages. */

const python = preparePython() ?? '';
const hasGo = prepareGo().length > 0;
const hasJava = prepareJava().length > 0;
const lintMsMax = 300_000;

describe.skipIf(python === '')('the Python examples', () => {
  const folder = pathOf('../../examples/python');

  test.for(['ruff check --no-cache', 'ruff format --no-cache --check', 'mypy --strict'])(
    'pass %s',
    { timeout: lintMsMax },
    async (line) => {
      const env = { MYPY_CACHE_DIR: '/dev/null' };
      expect(await run([python, '-m', ...line.split(' '), '.'], folder, env)).toMatch(
        /passed|already formatted|Success/,
      );
    },
  );

  test.for(['report.py', 'report_async.py'])('include %s, whose runs take turns', (file) =>
    expectTurns([python, '-B', file], folder),
  );
});

describe.skipIf(!hasGo)('the Go example', () => {
  const folder = pathOf('../../examples/go');

  test.for([
    ['gofmt -l .', folder],
    ['go vet ./...', folder],
    ['go tool staticcheck . example.com/...', pathOf('go')],
  ] as const)('passes %s', { timeout: lintMsMax }, async ([line, where]) => {
    expect(await run(line.split(' '), where)).toBe('');
  });

  test('includes a program, whose runs take turns', { timeout: lintMsMax }, () =>
    expectTurns(['go', 'run', '.'], folder),
  );
});

describe.skipIf(!hasJava)('the Java example', () => {
  const folder = pathOf('../../examples/java');

  test("passes the compiler's checks", { timeout: lintMsMax }, async () => {
    const files = ['src/main/java/Report.java', 'src/main/java/fencepost/Locks.java'];
    const flags = ['-Xlint:all', '-Xdoclint:all,-missing', '-d', pathOf('java/target/lint')];
    expect(await run(['javac', ...flags, '-cp', javaClasspath(), ...files], folder)).toBe('');
  });

  test('includes a program, whose runs take turns', { timeout: lintMsMax }, async () => {
    await run(['mvn', '-B', '-q', 'compile'], folder);
    await expectTurns(['mvn', '-B', '-q', 'compile', 'exec:java'], folder);
  });
});

async function expectTurns(command: readonly string[], folder: string): Promise<void> {
  await withServer({}, async ({ port }) => {
    const env = { FENCEPOST_URL: `redis://127.0.0.1:${port}` };
    const outputs = await Promise.all([1, 2].map(() => run(command, folder, env)));
    const tokens = outputs.map((output) => [...new Set(output.match(/token \d+/g))].join());
    for (const token of tokens) expect(token).toMatch(/^token \d+$/);
    expect(tokens[0]).not.toBe(tokens[1]);
    expect(await askOnce({ port }, ['DBSIZE'], 30_000)).toBe(0);
  });
}
