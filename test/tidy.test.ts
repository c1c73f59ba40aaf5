import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { limits } from '../src/base/limits.ts';
import * as layerRules from './tidy/layer-rules.ts';
import * as layoutRules from './tidy/layout-rules.ts';
import { type PackageManifest, unreadLimits, unusedDependencies } from './tidy/package-rules.ts';
import { type Finding, type Rule, readSourceFiles, sourceFileOf } from './tidy/source-file.ts';
import {
  awaitedProperties,
  noSleeps,
  seededRandomness,
  testsWithoutSource,
} from './tidy/test-rules.ts';

/** Checks the rules in CONTRIBUTING.md and DESIGN.md that Biome can't check. */
const root = fileURLToPath(new URL('..', import.meta.url));
const folders = ['src', 'test', 'compat'];
const files = readSourceFiles(root, folders);

interface CheckedRule {
  readonly sentence: string;
  readonly rule: Rule;
  /** Snippets that violate the rule, with their file paths. */
  readonly flagged: readonly (readonly [path: string, text: string])[];
  /** Similar snippets that don't violate the rule. */
  readonly passed: readonly (readonly [path: string, text: string])[];
}

const manyLines = (count: number): string => 'f();\n'.repeat(count);

const checkedRules: readonly CheckedRule[] = [
  {
    sentence: 'modules import only lower layers',
    rule: layerRules.importsGoDown,
    flagged: [
      ['src/base/limits.ts', "import { limits } from '../resp/reply.ts';"],
      ['src/raft/core.ts', "import type { Lease } from '../keyspace/lease.ts';"],
      ['src/store/log.ts', "import { Core } from '../raft/core.ts';"],
      ['src/routing/router.ts', "const later = import('../node/node.ts');"],
      ['src/keyspace/committed-state.ts', "import { x } from '../../test/tidy/source-file.ts';"],
      ['src/misplaced/file.ts', 'export const x = 1;'],
    ],
    passed: [
      ['src/store/log.ts', "import type { Entry } from '../raft/types.ts';"],
      ['src/keyspace/committed-state.ts', "import { ByteSlots } from '../base/byte-slots.ts';"],
      ['src/keyspace/committed-state.ts', "import { Overlay } from './overlay.ts';"],
      ['src/index.ts', "export { Server } from './server/server.ts';"],
    ],
  },
  {
    sentence: 'the Lua language imports neither its libraries nor script.ts',
    rule: layerRules.luaStandsAlone,
    flagged: [
      ['src/script/lua/a.ts', "import { x } from '../libraries/table.ts';"],
      ['src/script/lua/a.ts', "import type { X } from '../script.ts';"],
    ],
    passed: [
      ['src/script/lua/a.ts', "import { x } from './table.ts';"],
      ['src/script/libraries/a.ts', "import { x } from '../lua/table.ts';"],
    ],
  },
  {
    sentence: 'the client takes its time, timers and random numbers from its runtime',
    rule: layerRules.clientUsesItsRuntime,
    flagged: [
      ['src/client/lock.ts', 'const nowMs = performance.now();'],
      ['src/client/routing/lane.ts', 'setTimeout(f, Math.random());'],
    ],
    passed: [
      ['src/client/lock.ts', 'await Promise.all([runtime.after(1, f)]);'],
      ['src/client/runtime.ts', 'const nowMs = performance.now();'],
    ],
  },
  {
    sentence: 'only the command table loads the families of commands',
    rule: layerRules.onlyTheTableLoadsFamilies,
    flagged: [
      ['src/commands/context.ts', "import { x } from './users/users.ts';"],
      ['src/commands/context.ts', "import { type X } from './users/users.ts';"],
    ],
    passed: [
      ['src/commands/context.ts', "import type { X } from './users/users.ts';"],
      ['src/commands/command.ts', "import { x } from './arguments.ts';"],
      ['src/commands/table.ts', "import { x } from './users/acl.ts';"],
    ],
  },
  {
    sentence: 'a command loads only the modules that it runs',
    rule: layerRules.commandsLoadLittle(files),
    flagged: [
      ['src/cli/main.ts', "import { Store } from '../store/store.ts';"],
      ['src/cli/main.ts', "import { type FencepostClient } from '../client/client.ts';"],
      ['src/cli/locks/lock-actions.ts', "export { run } from '../run/run.ts';"],
      ['src/cli/run/run.ts', "import { z } from 'zod';"],
      ['src/cli/run/job-guard.ts', "import { exitCodes } from '../exit-codes.ts';"],
      ['src/cli/operate/serve.ts', "import { createApp } from '../../http/app.ts';"],
    ],
    passed: [
      ['src/cli/main.ts', "import type { Store } from '../store/store.ts';"],
      ['src/cli/main.ts', "const later = () => import('./operate/serve.ts');"],
    ],
  },
  {
    sentence: 'pure folders import no packages and no Node.js modules',
    rule: layerRules.pureFoldersImportNothingImpure,
    flagged: [
      ['src/raft/core.ts', "import { readFileSync } from 'node:fs';"],
      ['src/commands/get.ts', "import { Level } from 'level';"],
    ],
    passed: [['src/store/log.ts', "import { readFileSync } from 'node:fs';"]],
  },
  {
    sentence: "pure folders don't use clocks, randomness, processes, promises or locales",
    rule: layerRules.pureFoldersUseNothingImpure,
    flagged: [
      ['src/base/a.ts', 'const now = Date.now();'],
      ['src/base/a.ts', 'const now = performance.now();'],
      ['src/raft/a.ts', 'const chance = Math.random();'],
      ['src/raft/a.ts', 'setTimeout(() => {}, 1);'],
      ['src/node/turn-loop.ts', 'setImmediate(() => {});'],
      ['src/keyspace/a.ts', 'process.exit(1);'],
      ['src/keyspace/a.ts', 'let later: Promise<void>;'],
      ['src/keyspace/a.ts', 'async function f() { await g(); }'],
      ['src/keyspace/a.ts', 'names.sort((a, b) => a.localeCompare(b));'],
      ['src/keyspace/a.ts', 'globalThis.Date.now();'],
    ],
    passed: [
      ['src/base/a.ts', 'const x = { process: 1 }; x.process; class A { crypto() {} }'],
      ['src/store/a.ts', 'const now = Date.now();'],
    ],
  },
  {
    sentence: 'a line has at most 100 columns',
    rule: layoutRules.shortLines,
    flagged: [['src/base/a.ts', `// ${'x'.repeat(98)}\n`]],
    passed: [['src/base/a.ts', `// ${'x'.repeat(97)}\n`]],
  },
  {
    sentence: 'a function in a test file has at most 70 lines',
    rule: layoutRules.shortTests,
    flagged: [
      ['test/a.test.ts', `function f() {\n${manyLines(69)}}`],
      ['test/a.test.ts', `describe('a', () => test('b', () => {\n${manyLines(69)}}));`],
    ],
    passed: [
      ['test/a.test.ts', `function f() {\n${manyLines(68)}}`],
      ['test/a.test.ts', `describe.each(x)('a', () => {\n${manyLines(99)}});`],
    ],
  },
  {
    sentence: "declarations don't use `!`",
    rule: layoutRules.noDefiniteAssignments,
    flagged: [['src/base/a.ts', 'class A { x\u0021: number }']],
    passed: [['src/base/a.ts', 'class A { x?: number }']],
  },
  {
    sentence: 'no file contains notes about unfinished work',
    rule: layoutRules.noTodoComments,
    flagged: [['src/base/a.ts', '// TO\u0044O: later']],
    passed: [['src/base/a.ts', '// what needs no note']],
  },
  {
    sentence: 'file names are descriptive',
    rule: layoutRules.descriptiveNames,
    flagged: [
      ['src/base/utils.ts', ''],
      ['src/common/list.ts', ''],
      ['test/base/helpers.ts', ''],
    ],
    passed: [['src/base/shared-lock.ts', '']],
  },
  {
    sentence: 'no test is skipped or exclusive',
    rule: layoutRules.everyTestRuns,
    flagged: [
      ['test/a.test.ts', ['describe', "concurrent.only('x', () => {});"].join('.')],
      ['test/a.test.ts', ['test', "skip.each(x)('x', () => {});"].join('.')],
      ['test/a.test.ts', ['it', "todo('x');"].join('.')],
    ],
    passed: [['test/a.test.ts', "test.skipIf(missing)('x', () => {});"]],
  },
  {
    sentence: 'tests wait for events and never sleep',
    rule: noSleeps,
    flagged: [
      ['test/a.test.ts', 'await new Promise((resolve) => setTimeout(resolve, 100));'],
      ['test/a.test.ts', "import { setTimeout } from 'node:timers/promises';"],
      ['test/a.test.ts', "import { elapse } from './harness/elapse.ts';"],
    ],
    passed: [
      ['test/a.test.ts', 'const guard = setTimeout(() => server.kill(), 5_000);'],
      ['src/node/a.ts', 'await new Promise((resolve) => setTimeout(resolve, 100));'],
    ],
  },
  {
    sentence: 'tests take their randomness from a seed',
    rule: seededRandomness,
    flagged: [
      ['test/a.test.ts', 'const node = Math.random();'],
      ['test/a.test.ts', 'fc.assert(property);'],
    ],
    passed: [['test/a.test.ts', 'fc.assert(property, { seed });']],
  },
  {
    sentence: 'tests await their properties',
    rule: awaitedProperties,
    flagged: [['test/a.test.ts', 'fc.assert(property);']],
    passed: [['test/a.test.ts', 'await fc.assert(property);']],
  },
];

describe.each(checkedRules)('$sentence', ({ rule, flagged, passed }) => {
  test('in all files', () => {
    expect(listOf(files.flatMap(rule))).toEqual([]);
  });

  test.each(flagged)('negative control: a violation in %s is found: %j', (path, text) => {
    expect(rule(sourceFileOf(path, text))).not.toEqual([]);
  });

  test.each(passed)('similar code in %s is allowed: %j', (path, text) => {
    expect(listOf(rule(sourceFileOf(path, text)))).toEqual([]);
  });
});

describe('the package', () => {
  const manifest = JSON.parse(readFileSync(`${root}/package.json`, 'utf8')) as PackageManifest;
  const tools = [...files, ...readSourceFiles(root, ['dashboard'])];
  const configuration = sourceFileOf('vitest.config.ts', "import 'vitest/config';");
  const scripts = ['bin/tools/build.js', 'bin/tools/coverage-gaps.js', 'bin/tools/package.js'].map(
    (path) => sourceFileOf(path, readFileSync(`${root}/${path}`, 'utf8')),
  );

  test('uses all direct dependencies', () => {
    expect(unusedDependencies(manifest, [...tools, configuration, ...scripts])).toEqual([]);
  });

  test('negative control: an unused dependency is found', () => {
    const unused = { dependencies: { 'left-over': '1', '@scope/used': '1' } };
    const file = sourceFileOf('src/cli/a.ts', "import { x } from '@scope/used/part';");
    expect(unusedDependencies(unused, [file])).toEqual(['left-over']);
  });

  test('uses all limits in base/limits.ts', () => {
    expect(unreadLimits(Object.keys(limits), files)).toEqual([]);
  });

  test('negative control: an unused limit is found', () => {
    const file = sourceFileOf('src/base/a.ts', 'const bytes = limits.keyBytesMax;');
    expect(unreadLimits(['keyBytesMax', 'valueBytesMax'], [file])).toEqual(['valueBytesMax']);
  });

  test('has tests only in folders with a counterpart in src', () => {
    const programs = [
      'bench',
      'budget',
      'chaos',
      'checker',
      'fuzz',
      'harness',
      'mutants',
      'nightly',
      'sim',
    ];
    const own = ['tidy', 'faults', 'system', 'comparison', 'operator', 'deploy', ...programs];
    const paths = files.map(({ path }) => path);
    expect(testsWithoutSource(paths, own)).toEqual([]);
  });

  test('negative control: tests in a folder or subfolder without a counterpart are found', () => {
    const lost = ['test/lost/a.test.ts', 'test/base/lost/a.test.ts'];
    const paths = ['src/base/a.ts', 'test/base/a.test.ts', ...lost];
    expect(testsWithoutSource(paths, [])).toEqual(lost);
  });
});

function listOf(findings: readonly Finding[]): readonly string[] {
  return findings.map(({ path, line, detail }) => `${path}:${line} ${detail}`);
}
