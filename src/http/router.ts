import type { Result } from 'hono/router';
import { TrieRouter } from 'hono/router/trie-router';

/**
 * Searches the routes of a lock only once for each method. They don't depend on the lock's name,
 * which `nameOf` takes from the path. Hono's faster router can't hold Kahuna's routes next to them.
 */
export class LockRouter<Handler> extends TrieRouter<Handler> {
  readonly #found: Record<string, Result<Handler>> = {};

  override match(method: string, path: string): Result<Handler> {
    if (!methods.has(method) || !/^\/v1\/locks\/[^/]+$/.test(path))
      return super.match(method, path);
    this.#found[method] ??= super.match(method, '/v1/locks/-');
    return this.#found[method];
  }
}

const methods: ReadonlySet<string> = new Set(['PUT', 'PATCH', 'DELETE']);
