import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

const libraries = readdirSync('src/workarounds').filter((name) => name !== 'library.ts');

test.each(libraries)('%s names tests that exist', (name) => {
  const text = readFileSync(`src/workarounds/${name}`, 'utf8');
  const paths = text.match(/\b(compat|test)\/\S+\.ts/g);
  expect(paths?.filter((path) => !existsSync(path))).toEqual([]);
});
