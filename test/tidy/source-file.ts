import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseAst } from 'vitest/node';

/** A node of the syntax tree (ESTree with TypeScript). */
export interface SyntaxNode {
  readonly type: string;
  readonly start: number;
  readonly end: number;
  readonly [field: string]: unknown;
}

/** A parsed source file. */
export interface SourceFile {
  /** Relative to the root of the repository, with forward slashes. */
  readonly path: string;
  readonly text: string;
  readonly lines: readonly string[];
  readonly tree: SyntaxNode;
}

export interface Import {
  readonly node: SyntaxNode;
  readonly specifier: string;
  /** Whether the compiler removes the import. */
  readonly isType: boolean;
}

/** A violation of a rule. */
export interface Finding {
  readonly path: string;
  /** Starts at 1. */
  readonly line: number;
  readonly detail: string;
}

/** A rule checks the content and path of one file. */
export type Rule = (file: SourceFile) => readonly Finding[];

export function sourceFileOf(path: string, text: string): SourceFile {
  const tree: unknown = parseAst(text, { lang: 'ts' });
  if (!isNode(tree)) throw new TypeError(`${path} has no syntax tree`);
  return { path, text, lines: text.split('\n'), tree };
}

/** Reads all TypeScript files in the folders, sorted by path. */
export function readSourceFiles(root: string, folders: readonly string[]): SourceFile[] {
  return folders
    .flatMap((folder) => pathsBelow(root, folder))
    .filter((path) => path.endsWith('.ts'))
    .sort()
    .map((path) => sourceFileOf(path, readFileSync(join(root, path), 'utf8')));
}

/** Calls `visit` for each node, parents before their children. */
export function walk(
  node: SyntaxNode,
  visit: (node: SyntaxNode, parent: SyntaxNode | undefined) => void,
  parent?: SyntaxNode,
): void {
  visit(node, parent);
  for (const field in node) {
    const value = node[field];
    if (Array.isArray(value)) {
      for (const item of value) if (isNode(item)) walk(item, visit, node);
    } else if (isNode(value)) walk(value, visit, node);
  }
}

export function isNode(value: unknown): value is SyntaxNode {
  return typeof value === 'object' && value !== null && 'type' in value && 'start' in value;
}

/** Returns the name of an identifier; undefined for other nodes. */
export function nameOf(value: unknown): string | undefined {
  if (!isNode(value) || value.type !== 'Identifier') return undefined;
  return typeof value.name === 'string' ? value.name : undefined;
}

/** Returns the value of a string literal; undefined for other nodes. */
export function literalOf(value: unknown): string | undefined {
  if (!isNode(value) || value.type !== 'Literal') return undefined;
  return typeof value.value === 'string' ? value.value : undefined;
}

export function lineOf(file: SourceFile, offset: number): number {
  let line = 1;
  for (let at = file.text.indexOf('\n'); at !== -1 && at < offset; line += 1) {
    at = file.text.indexOf('\n', at + 1);
  }
  return line;
}

export function findingAt(file: SourceFile, node: SyntaxNode, detail: string): Finding {
  return { path: file.path, line: lineOf(file, node.start), detail };
}

/**
 * Returns the modules that a file refers to in imports, re-exports, `import()` and import types.
 */
export function importsOf(file: SourceFile): readonly Import[] {
  const found: Import[] = [];
  walk(file.tree, (node) => {
    const source = importSourceOf(node);
    if (source === undefined) return;
    const isType = node.importKind === 'type' || node.exportKind === 'type';
    found.push({ node, specifier: source, isType: isType || node.type === 'TSImportType' });
  });
  return found;
}

function importSourceOf(node: SyntaxNode): string | undefined {
  switch (node.type) {
    case 'ImportDeclaration':
    case 'ExportNamedDeclaration':
    case 'ExportAllDeclaration':
    case 'ImportExpression':
    case 'TSImportType':
      return literalOf(node.source);
    default:
      return undefined;
  }
}

const ignoredFolders = new Set(['node_modules', 'dist', 'bin', 'obj']);

function pathsBelow(root: string, folder: string): string[] {
  return readdirSync(join(root, folder), { withFileTypes: true }).flatMap((entry) => {
    const path = `${folder}/${entry.name}`;
    if (!entry.isDirectory()) return [path];
    return ignoredFolders.has(entry.name) ? [] : pathsBelow(root, path);
  });
}
