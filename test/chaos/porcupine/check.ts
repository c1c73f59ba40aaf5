import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { repositoryFolder } from '../../harness/product.ts';
import type { Call } from './history.ts';

/** Porcupine's result for each key. `Unknown`: the search took too long. */
type Results = Readonly<Record<string, 'Ok' | 'Illegal' | 'Unknown'>>;

/** @throws Error if Go or the module isn't available */
export function runPorcupine(calls: readonly Call[]): Results {
  const { stdout, stderr, status, error } = spawnSync('go', ['run', '.'], {
    cwd: join(repositoryFolder(), 'test/chaos/porcupine'),
    input: JSON.stringify(calls),
    encoding: 'utf8',
  });
  if (status !== 0) throw new Error(`cannot run Porcupine with Go: ${stderr || error?.message}`);
  return JSON.parse(stdout);
}

/** A bug, as a change to the history of one key that has no open calls. */
interface Control {
  readonly bug: string;
  /** Selects the calls that the bug can affect. */
  readonly affects: (call: Call) => boolean;
  /** Returns the calls that replace the second of them. */
  readonly change: (second: Call, first: Call) => readonly Call[];
}

const isGrant = ({ kind, result }: Call): boolean =>
  kind === 'acquire' && result?.number !== undefined;

const isRelease = ({ kind, result }: Call): boolean => kind === 'release' && result?.ok === true;

const controls: readonly Control[] = [
  {
    bug: 'an increment that no client sent, as if one had run twice',
    affects: ({ kind }) => kind === 'increment',
    change: () => [],
  },
  {
    bug: 'a release that runs twice, and returns its second reply',
    affects: isRelease,
    change: (call) => [{ ...call, result: { ok: false } }],
  },
  { bug: 'two holders', affects: isRelease, change: () => [] },
  {
    bug: 'a repeated token',
    affects: isGrant,
    change: (call, { result = { ok: true } }) => [{ ...call, result }],
  },
];

/** The negative control: adds each bug to a real history, and returns what Porcupine says. */
export function runControls(calls: readonly Call[]): ReadonlyMap<string, string> {
  const open = new Set(calls.filter(({ result }) => result === undefined).map(({ key }) => key));
  const keys = [...new Set(calls.map(({ key }) => key))].filter((key) => !open.has(key));
  const changed = controls.flatMap(({ bug, affects, change }) => {
    for (const key of keys) {
      const history = calls.filter((call) => call.key === key);
      const [first, second, third] = history.filter(affects);
      if (first === undefined || second === undefined || third === undefined) continue;
      return history
        .flatMap((call) => (call === second ? change(second, first) : [call]))
        .map((call) => ({ ...call, key: bug }));
    }
    return [];
  });
  const results = runPorcupine(changed);
  return new Map(controls.map(({ bug }) => [bug, results[bug] ?? 'no suitable history']));
}
