/*
 * Loaded into a server with `node --import`, to delay the syncs of its log. The file named by the
 * variable SLOW_DISK and the process ID holds the delay in ms. It is read while a sync waits.
 */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

const file = `${process.env.SLOW_DISK}.${process.pid}`;
const { fdatasync } = fs;

fs.fdatasync = (descriptor, done) => {
  const startMs = performance.now();
  const attempt = () => {
    const delayMs = fs.existsSync(file) ? Number(fs.readFileSync(file, 'utf8')) : 0;
    if (performance.now() - startMs >= delayMs) fdatasync(descriptor, done);
    else setTimeout(attempt, 20);
  };
  attempt();
};
syncBuiltinESMExports();
