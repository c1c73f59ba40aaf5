import { posix } from 'node:path';
import {
  type Finding,
  findingAt,
  type Import,
  importsOf,
  nameOf,
  type Rule,
  type SourceFile,
  type SyntaxNode,
  walk,
} from './source-file.ts';

interface Layer {
  /** The folders and files that the layer may import. */
  readonly mayImport: readonly string[];
  readonly pure: boolean;
}

const belowScheduler = [
  'base',
  'resp',
  'raft',
  'keyspace',

  'commands',
  'policies',
  'partition',
];
const belowRouting = [...belowScheduler, 'scheduler', 'execution'];
const belowCluster = [...belowScheduler, 'store', 'transport'];
const belowNode = [
  ...belowRouting,
  ...belowCluster,
  'routing',
  'connection',
  'cluster',
  'recovery',
];

/**
 * The layers in the diagram of DESIGN.md. `cli` imports from `store` and `recovery` only what it
 * needs to repair a data folder, or to create one from a backup.
 */
export const layers: Readonly<Record<string, Layer>> = {
  base: { mayImport: [], pure: true },
  resp: { mayImport: ['base'], pure: true },
  raft: { mayImport: ['base'], pure: true },
  keyspace: { mayImport: ['base'], pure: true },
  script: { mayImport: ['base', 'resp', 'keyspace'], pure: true },
  workarounds: { mayImport: ['base', 'resp'], pure: true },
  commands: {
    mayImport: ['base', 'resp', 'keyspace', 'script', 'workarounds'],
    pure: true,
  },
  policies: {
    mayImport: [
      'base',
      'resp',
      'raft',
      'keyspace',

      'commands',
      'workarounds',
      'script/known-scripts.ts',
    ],
    pure: true,
  },
  partition: {
    mayImport: ['base', 'resp', 'raft', 'keyspace', 'commands', 'policies'],
    pure: true,
  },
  scheduler: { mayImport: ['base', 'resp', 'commands'], pure: true },
  execution: { mayImport: [...belowScheduler, 'scheduler', 'workarounds'], pure: true },
  routing: { mayImport: belowRouting, pure: true },
  connection: { mayImport: [...belowRouting, 'routing'], pure: true },
  store: { mayImport: ['base', 'raft/types.ts'], pure: false },
  dial: { mayImport: ['base'], pure: false },
  transport: { mayImport: ['base', 'dial', 'raft/types.ts', 'raft/message.ts'], pure: false },
  cluster: { mayImport: belowCluster, pure: false },
  recovery: { mayImport: [...belowCluster, 'cluster'], pure: false },
  node: { mayImport: belowNode, pure: false },
  client: { mayImport: ['base', 'dial', 'keyspace/slot.ts'], pure: false },
  inspection: { mayImport: ['base', 'client'], pure: false },
  http: { mayImport: ['base', 'dial/read-deadline.ts', 'client', 'inspection'], pure: false },
  config: { mayImport: [...belowCluster, 'cluster'], pure: false },
  telemetry: { mayImport: [...belowNode, 'node', 'config'], pure: false },
  server: {
    mayImport: [...belowNode, 'node', 'dial', 'http', 'config', 'telemetry', 'workarounds'],
    pure: false,
  },
  local: { mayImport: ['base'], pure: false },
  cli: {
    mayImport: [
      'base',
      'commands',
      'keyspace/slot.ts',
      'dial',
      'policies/doctor/random-owners.ts',
      'policies/hooks.ts',
      'store',
      'recovery',
      'client',
      'inspection',
      'config',
      'telemetry',
      'server',
      'local',
    ],
    pure: false,
  },
};

/** The files of other folders that must be pure, because the simulator runs them. */
const pureFiles = new Set(['src/node/engine.ts', 'src/node/turn-loop.ts']);

/** Modules import only lower layers (DESIGN.md). */
export const importsGoDown: Rule = (file) => {
  const from = folderOf(file.path);
  if (from === undefined) return [];
  const layer = layers[from];
  if (layer === undefined) {
    return [findingAt(file, file.tree, `src/${from} is not in the table of layers`)];
  }
  const allowed = [from, ...layer.mayImport];
  return localImportsOf(file)
    .filter(({ target }) => !allowed.some((name) => isWithin(target, `src/${name}`)))
    .map(({ node, target }) => findingAt(file, node, `${from} imports ${target}`));
};

/** The Lua language imports nothing else from `script`, not even types. */
export const luaStandsAlone: Rule = (file) => {
  if (!isWithin(file.path, 'src/script/lua')) return [];
  return localImportsOf(file)
    .filter(({ target }) => isWithin(target, 'src/script') && !isWithin(target, 'src/script/lua'))
    .map(({ node, target }) => findingAt(file, node, `the language imports ${target}`));
};

/** Of the files directly in `commands`, only the table loads the families in the subfolders. */
export const onlyTheTableLoadsFamilies: Rule = (file) => {
  if (posix.dirname(file.path) !== 'src/commands' || file.path.endsWith('/table.ts')) return [];
  return localImportsOf(file)
    .filter(({ target, isType }) => !isType && posix.dirname(target).startsWith('src/commands/'))
    .map(({ node, target }) => findingAt(file, node, `loads ${target}`));
};

const serverParts = ['level', 'pino', 'zod', 'src/server', 'src/commands', 'src/keyspace/lease.ts'];
const otherActions = ['src/cli/locks/lock-list.ts', 'node:readline'];

/** The folders, files and packages that a module must not load, even through other modules. */
const unwantedByStart: Readonly<Record<string, readonly string[]>> = {
  'src/cli/main.ts': [...serverParts, ...otherActions, 'src/cli/run', 'ioredis'],
  'src/cli/locks/lock-actions.ts': [...serverParts, ...otherActions, 'src/cli/run'],
  'src/cli/run/run.ts': [...serverParts, ...otherActions, 'ioredis'],
  'src/cli/run/job-guard.ts': [...serverParts, 'src/client', 'commander'],
  'src/cli/operate/serve.ts': ['ioredis', 'zod', 'src/http/app.ts'],
};

/** A command loads only the modules that it runs (DESIGN.md). */
export function commandsLoadLittle(files: readonly SourceFile[]): Rule {
  const byPath = new Map(files.map((file) => [file.path, file]));
  return (start) => {
    const unwanted = unwantedByStart[start.path];
    if (unwanted === undefined) return [];
    const findings: Finding[] = [];
    const loaded = new Set([start]);
    for (const file of loaded) {
      for (const { node, specifier, isType } of importsOf(file)) {
        if (isType || node.type === 'ImportExpression') continue;
        const isLocal = specifier.startsWith('.');
        const target = isLocal ? posix.join(posix.dirname(file.path), specifier) : specifier;
        const next = byPath.get(target);
        if (unwanted.some((place) => isWithin(target, place))) {
          findings.push(findingAt(file, node, `makes ${start.path} load ${target}`));
        } else if (next !== undefined) loaded.add(next);
      }
    }
    return findings;
  };
}

/** These only compute a result from their input. */
const purePackages = new Set(['@exodus/bytes/encoding-lite.js', 'hash-wasm']);

/** Pure folders import no other packages and no Node.js modules (DESIGN.md). */
export const pureFoldersImportNothingImpure: Rule = (file) => {
  if (!isPure(file)) return [];
  return importsOf(file)
    .filter(({ specifier }) => !specifier.startsWith('.') && !purePackages.has(specifier))
    .map(({ node, specifier }) => findingAt(file, node, `a pure folder imports ${specifier}`));
};

const impureNames = new Set([
  'Date',
  'performance',
  'crypto',
  'process',
  'Promise',
  'Intl',
  'fetch',
  'console',
  'setTimeout',
  'setInterval',
  'setImmediate',
  'queueMicrotask',
  'require',
]);

const localeMethods = new Set(['localeCompare', 'toLocaleString', 'toLocaleLowerCase']);

/** Pure folders don't use clocks, randomness, processes, promises or locales (DESIGN.md). */
export const pureFoldersUseNothingImpure: Rule = (file) => {
  // That file awaits its WebAssembly while it loads, which is before any command runs.
  if (!isPure(file) || file.path === 'src/base/xxh3.ts') return [];
  const findings: Finding[] = [];
  walk(file.tree, (node, parent) => {
    const detail = impurityOf(node, parent);
    if (detail !== undefined) findings.push(findingAt(file, node, `a pure folder ${detail}`));
  });
  return findings;
};

const runtimeNames = /performance|setTimeout|setInterval|setImmediate|Date|Math\.random/;

/** The client takes its time, timers and random numbers from `runtime.ts`, for the simulator. */
export const clientUsesItsRuntime: Rule = (file) => {
  const isOwn =
    file.path === 'src/client/runtime.ts' || isWithin(file.path, 'src/client/connection');
  if (isOwn || !isWithin(file.path, 'src/client')) return [];
  const findings: Finding[] = [];
  walk(file.tree, (node, parent) => {
    const detail = impurityOf(node, parent) ?? '';
    if (runtimeNames.test(detail)) findings.push(findingAt(file, node, `the client ${detail}`));
  });
  return findings;
};

function impurityOf(node: SyntaxNode, parent: SyntaxNode | undefined): string | undefined {
  if (node.type === 'AwaitExpression') return 'awaits';
  if (node.async === true) return 'has an async function';
  if (node.type === 'MemberExpression') {
    const property = nameOf(node.property);
    if (nameOf(node.object) === 'Math' && property === 'random') return 'uses Math.random';
    if (nameOf(node.object) === 'globalThis') return 'uses globalThis';
    if (property !== undefined && localeMethods.has(property)) return `uses ${property}`;
  }
  const name = nameOf(node);
  if (name === undefined || !impureNames.has(name) || isOnlyAName(node, parent)) return undefined;
  return `uses ${name}`;
}

/** Returns whether the identifier is a property or key rather than a reference to a global. */
function isOnlyAName(node: SyntaxNode, parent: SyntaxNode | undefined): boolean {
  if (parent === undefined || parent.computed === true) return false;
  return parent.property === node || (parent.key === node && parent.shorthand !== true);
}

function localImportsOf(file: SourceFile): readonly (Import & { readonly target: string })[] {
  return importsOf(file)
    .filter(({ specifier }) => specifier.startsWith('.'))
    .map((each) => ({ ...each, target: posix.join(posix.dirname(file.path), each.specifier) }));
}

function isPure({ path }: SourceFile): boolean {
  return pureFiles.has(path) || layers[folderOf(path) ?? '']?.pure === true;
}

function isWithin(path: string, place: string): boolean {
  return path === place || path.startsWith(`${place}/`);
}

/** Returns the layer's folder; undefined for files directly in `src` or outside it. */
function folderOf(path: string): string | undefined {
  const [root, folder, name] = path.split('/');
  return root === 'src' && name !== undefined ? folder : undefined;
}
