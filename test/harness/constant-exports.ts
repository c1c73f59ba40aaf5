import type { Plugin } from 'vitest/config';

/**
 * Replaces the getters with their values. V8 keeps an object without a prototype in a hash table,
 * unless that object is a prototype itself.
 */
const epilogue = `
for (const [name, value] of Object.entries(__vite_ssr_exports__)) {
  Object.defineProperty(__vite_ssr_exports__, name, { value, writable: true });
}
Object.create(__vite_ssr_exports__);
`;

/**
 * Vitest turns each use of an imported name into the call of a getter, which V8 can't inline. That
 * makes the product much slower than in Node.js. Our modules have no import cycles, so an export
 * that isn't a variable has its final value once its module has run.
 */
export const constantExports: Plugin = {
  name: 'constant-exports',
  transform: (code, path) =>
    path.endsWith('.ts') && !/^export let /m.test(code)
      ? { code: code + epilogue, map: null }
      : undefined,
};
