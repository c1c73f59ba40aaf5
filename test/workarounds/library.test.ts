import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

const libraries = readdirSync('src/workarounds').filter((name) => name !== 'library.ts');

test.each(libraries)('%s names its versions, and tests that exist', (name) => {
  const text = readFileSync(`src/workarounds/${name}`, 'utf8');
  expect(text).toMatch(/Versions: .*\d.*\n \* Shown by: compat\/(.*\n){1,2} \* Tested in: test\//);
  const paths = text.match(/\b(compat|test)\/\S+\.ts/g);
  expect(paths?.filter((path) => !existsSync(path))).toEqual([]);
});

test('outside the workarounds, the name of a library is only stored and listed', () => {
  const readers = readdirSync('src', { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts') && !path.startsWith('workarounds'))
    .filter((path) => readFileSync(`src/${path}`, 'utf8').includes('clientLibraryName'));
  expect(readers.sort()).toEqual([
    'commands/connection/client.ts',
    'commands/connection/session.ts',
    'server/discovery.ts',
  ]);
});
