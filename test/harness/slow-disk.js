/*
 * Loaded into a server with `node --import`, to delay the syncs of its log, including writes with
 * O_DSYNC. The file named by the variable SLOW_DISK and the process ID holds the delay in ms. It is
 * read while a sync waits.
 */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

const file = `${process.env.SLOW_DISK}.${process.pid}`;
const { fdatasync, openSync, closeSync, write } = fs;
const writeThroughFiles = new Set();

function delay(act) {
  const startMs = performance.now();
  const attempt = () => {
    const delayMs = fs.existsSync(file) ? Number(fs.readFileSync(file, 'utf8')) : 0;
    if (performance.now() - startMs >= delayMs) act();
    else setTimeout(attempt, 20);
  };
  attempt();
}

fs.fdatasync = (descriptor, done) => delay(() => fdatasync(descriptor, done));
fs.openSync = (path, flags, mode) => {
  const descriptor = openSync(path, flags, mode);
  if (typeof flags === 'number' && flags & fs.constants.O_DSYNC) writeThroughFiles.add(descriptor);
  return descriptor;
};
fs.closeSync = (descriptor) => {
  writeThroughFiles.delete(descriptor);
  closeSync(descriptor);
};
// `promisify` finds the names of the results in a property of the function.
fs.write = new Proxy(write, {
  apply: (_target, _self, given) =>
    writeThroughFiles.has(given[0]) ? delay(() => write(...given)) : write(...given),
});
syncBuiltinESMExports();
