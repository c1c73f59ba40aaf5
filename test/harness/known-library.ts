import { createHash } from 'node:crypto';
import type { ByteString } from '../../src/base/byte-string.ts';
import { clientPortScripts, type Library } from '../../src/policies/redlock/library-scripts.ts';

/** The SHA-1 of the real scripts. `compat` runs Symfony's own. */
const realHashes = {
  symfonySave: '6fdee501a3714553b74c0d67687b921b90b05d18',
  symfonySaveRead: 'b5745b5be27d9033eb5d3eb254df2faf502b88df',
  symfonyExtend: '63be12a3515941092212f15c08327d60916de9fa',
  rubyLock: 'ceb2b2062e40c51a2b3963fd078bc71f11bdc65c',
  rubyUnlock: '8e4905cee18e7c3188d10f2b8b170e403baed34f',
};

/**
 * Returns a script that the nodes in this process treat like one of a library, whose code isn't in
 * this repository. A comment changes its hash, so other tests can use the imitation as it is.
 */
export function recognizedAs(name: keyof typeof realHashes, imitation: string): string {
  const script = `${imitation} -- ${name}`;
  const library = clientPortScripts.get(realHashes[name]);
  const sha1 = createHash('sha1').update(script).digest('hex');
  if (library !== undefined) (clientPortScripts as Map<ByteString, Library>).set(sha1, library);
  return script;
}
