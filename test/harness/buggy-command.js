// Loaded into a server with `--import`. Gives it two bugs, for tests of what they cost: a write of
// the key `bug:before` throws before it begins, and one of `bug:within` throws half way.
import { Keyspace } from '../../dist/keyspace/keyspace.js';
import { Overlay } from '../../dist/keyspace/overlay.js';

breakMethod(Keyspace.prototype, 'lock', 'bug:before');
breakMethod(Overlay.prototype, 'set', 'bug:within');

function breakMethod(prototype, name, brokenKey) {
  const original = prototype[name];
  prototype[name] = function (db, key, ...rest) {
    if (key === brokenKey) throw new TypeError(`a bug that quotes ${rest[0]}`);
    return original.call(this, db, key, ...rest);
  };
}
