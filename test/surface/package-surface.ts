import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { parseAst } from 'vitest/node';
import { isNode, literalOf, nameOf, type SyntaxNode } from '../tidy/source-file.ts';
import { runInCheckout } from './run-in-checkout.ts';

/** A node in a `.d.ts` file. */
interface Located {
  readonly path: string;
  readonly node: SyntaxNode;
}

/** Lists the values that a package's entry points export, and the members of their types. */
export async function readPackageSurface(checkout: string): Promise<string[]> {
  const manifest: { main?: string; exports?: object } = JSON.parse(
    readFileSync(join(checkout, 'package.json'), 'utf8'),
  );
  const { resolve } = createRequire(join(checkout, 'package.json'));
  const items: string[] = [];
  for (const subpath of Object.keys(manifest.exports ?? { '.': true })) {
    const entry = `fencepost${subpath.slice(1)}`;
    items.push(`entry ${entry}`);
    if (entry.endsWith('.json')) continue;
    const file = resolve(manifest.exports === undefined ? `./${manifest.main}` : entry);
    const values = await runInCheckout(
      checkout,
      `report(Object.keys(await import(pathToFileURL(${JSON.stringify(file)}))));`,
    );
    const isInterop = (name: string) => ['default', '__esModule', 'module.exports'].includes(name);
    items.push(
      ...values.filter((name) => !isInterop(name)).map((name) => `value ${entry} ${name}`),
    );
    items.push(...typesOf(file.replace(/\.js$/, '.d.ts')).map((name) => `type ${entry} ${name}`));
  }
  return items;
}

function typesOf(path: string): string[] {
  const names = statementsOf(path)
    .filter(({ type }) => type === 'ExportNamedDeclaration')
    .flatMap(({ declaration, specifiers }) => [
      ...nodesOf(declaration).map(({ id }) => id),
      ...nodesOf(specifiers).map(({ exported }) => exported),
    ])
    .flatMap((id) => nameOf(id) ?? []);
  return names.flatMap((name) => {
    const members = findDeclarations(path, name).flatMap(membersOf);
    return [name, ...members.map((member) => `${name}.${member}`)];
  });
}

/** Follows imports and re-exports within the package. */
function findDeclarations(path: string, name: string | undefined): Located[] {
  return statementsOf(path).flatMap((statement) => {
    const [node = statement] = nodesOf(statement.declaration);
    if (name !== undefined && nameOf(node.id) === name) return [{ path, node }];
    const source = literalOf(statement.source);
    if (!source?.startsWith('.')) return [];
    const target = join(dirname(path), source.replace(/\.[jt]s$/, '.d.ts'));
    return nodesOf(statement.specifiers)
      .filter(({ exported, local }) => nameOf(exported ?? local) === name)
      .flatMap(({ imported, local }) => findDeclarations(target, nameOf(imported ?? local)));
  });
}

/** Returns fields, methods and their options, or the strings of a union; also inherited ones. */
function membersOf({ path, node }: Located): string[] {
  const inherited = [node.superClass, ...nodesOf(node.extends).map(({ expression }) => expression)];
  const referenced = [...inherited, node.typeName].flatMap((id) => nameOf(id) ?? []);
  const parts = [node.typeAnnotation, node.types, node.body].flatMap(nodesOf);
  const own = (member: SyntaxNode): string[] => {
    const [key] = nodesOf(member.key);
    const name = nameOf(key) ?? nameOf(key?.property);
    if (name === undefined || name === 'constructor') return [];
    const [signature = member] = nodesOf(member.value);
    const options = nodesOf(signature.params).flatMap((node) => membersOf({ path, node }));
    return [name, ...options.map((option) => `${name}.${option}`)];
  };
  if (node.type === 'TSLiteralType') return [literalOf(node.literal) ?? []].flat();
  if (node.type === 'TSFunctionType') return [];
  if (node.key !== undefined) return own(node);
  return [
    ...referenced.flatMap((name) => findDeclarations(path, name)).flatMap(membersOf),
    ...[...parts, ...nodesOf(node.members)].flatMap((node) => membersOf({ path, node })),
  ];
}

function statementsOf(path: string): SyntaxNode[] {
  return nodesOf(parseAst(readFileSync(path, 'utf8'), { lang: 'dts' }).body);
}

function nodesOf(value: unknown): SyntaxNode[] {
  return [value].flat().filter(isNode);
}
