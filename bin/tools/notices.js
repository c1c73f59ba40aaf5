/* Collects the licences of the packages that `build.js` compiles into the program. */
import fs from 'node:fs';
import { join } from 'node:path';

/** These packages have no licence file. Their READMEs name the MIT licence, and this author. */
const authors = new Map([
  ['@hono/zod-openapi', 'Yusuke Wada'],
  ['@hono/zod-validator', 'Yusuke Wada'],
]);

/**
 * @param {string[]} paths of the modules in the program
 * @returns {string} the name, version and licence of each package among them
 * @throws if a package has no licence
 */
export function noticesOf(paths) {
  const inPackage = /^.*\/node_modules\/(@[^/]+\/)?[^/]+/;
  const folders = paths.flatMap((path) => inPackage.exec(path.replaceAll('\\', '/'))?.[0] ?? []);
  const notices = Array.from(new Set(folders), noticeOf).sort();
  return `${['The files in this folder contain these packages.', ...notices].join('\n\n')}\n`;
}

/**
 * @param {string} folder of a package
 * @returns {string}
 */
function noticeOf(folder) {
  /** @type {(file: string) => string} */
  const read = (file) => fs.readFileSync(join(folder, file), 'utf8').trim();
  const { name, version, license } = JSON.parse(read('package.json'));
  const files = fs.readdirSync(folder).filter((file) => /^(licen[cs]e|notice)/i.test(file));
  const head = `======== ${name} ${version} ========`;
  if (files.length > 0) return [head, ...files.sort().map(read)].join('\n\n');
  const author = authors.get(name);
  if (author === undefined || license !== 'MIT') {
    throw new Error(`${name} has no licence file; add its notice to bin/tools/notices.js`);
  }
  const mit = fs.readFileSync(new URL('../../LICENSE', import.meta.url), 'utf8').trim();
  return `${head}\n\n${mit.replace(/^Copyright .*/m, `Copyright (c) ${author}`)}`;
}
