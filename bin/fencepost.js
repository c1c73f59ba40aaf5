#!/usr/bin/env node
/*
 * Old versions of Node.js must be able to parse this file, so that it can print an error message.
 * Therefore, it has no `import` statements and no top-level `await`, and loads everything else
 * after the version check.
 */
// Without a listener, SIGUSR1 makes Node.js open a debugger port, which has no password.
process.on('SIGUSR1', () => {});

const { node } = process.versions;

if (Number(node.split('.')[0]) < 26) {
  process.stderr.write(`fencepost: Node.js 26 or newer is required, but this is ${node}\n`);
  process.exit(1);
}

// glibc can lose the wake-up of a thread (its bug 25847). A job then stays in the thread pool's
// queue until the next one arrives, so the program could hang while it loads or opens its data.
import('node:crypto').then(({ randomBytes }) => {
  setInterval(() => randomBytes(1, () => {}), 1000).unref();
});

// The build has no types, so the type checker must not follow this path.
const program = '../dist/cli/main.js';

import(program)
  .then(
    async ({ main }) => process.exit(await main(process.argv.slice(2))),
    (failure) => {
      // Without a build, the import above fails, and the message ends with the name of this file.
      if (!/fencepost\.js$/.test(failure.message)) throw failure;
      process.stderr.write(
        'fencepost: not built yet; run "npm install" in the package folder, ' +
          'or install the archive fencepost-VERSION.tgz instead (docs/operate/install.md)\n',
      );
      process.exit(1);
    },
  )
  .catch((failure) => {
    // Node.js opens many modules at the same time.
    if (failure?.code !== 'EMFILE') throw failure;
    process.stderr.write("fencepost: the limit of open files is too low; raise 'ulimit -n'\n");
    process.exit(1);
  });
