import { createXXHash3 } from 'hash-wasm';

// Commands can't wait, so the WebAssembly is compiled once, while this module loads.
const hasher = await createXXHash3();

/** Returns the 64-bit XXH3 hash, without a seed, as 16 hexadecimal digits. */
export function xxh3(bytes: Uint8Array): string {
  return hasher.init().update(bytes).digest('hex');
}
