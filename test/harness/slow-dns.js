/*
 * Loaded into a process with `node --import`, to act as its name server. The file in the variable
 * SLOW_DNS maps host names to `{ address, delayMs, fails }`, and is read for each lookup.
 *
 * Like `getaddrinfo`, a slow lookup holds a thread of libuv's pool, which `process.exit` waits for,
 * and lookups get only half of the threads. It does so by opening a named pipe.
 */
import { execFileSync, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import dns from 'node:dns';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

const file = process.env.SLOW_DNS;
const { lookup, promises } = dns;
const queue = [];
let freeCount = Math.ceil(Number(process.env.UV_THREADPOOL_SIZE ?? 4) / 2);

const findRecord = (host) => JSON.parse(fs.readFileSync(file, 'utf8'))[host];

function holdThread(ms, done) {
  if (!ms) return setImmediate(done);
  const pipe = `${file}.${randomUUID()}`;
  execFileSync('mkfifo', [pipe]);
  // `cat` ends with this process. Opening a pipe for reading and writing never blocks.
  const release = 'timeout "$1" cat || { exec 3<>"$0"; sleep 0.1; }; rm -f "$0"';
  const stdio = ['pipe', 'ignore', 'ignore'];
  const child = spawn('sh', ['-c', release, pipe, String(ms / 1000)], { stdio });
  child.unref();
  child.stdin.unref();
  fs.open(pipe, 'r', (failure, descriptor) => (failure ? done() : fs.close(descriptor, done)));
}

function runNext() {
  if (freeCount === 0 || queue.length === 0) return;
  const { host, options, done } = queue.shift();
  const { address, delayMs, fails } = findRecord(host);
  freeCount -= 1;
  holdThread(delayMs, () => {
    freeCount += 1;
    runNext();
    if (!fails) return lookup(address, options, done);
    const failure = new Error(`getaddrinfo EAI_AGAIN ${host}`);
    done(Object.assign(failure, { code: 'EAI_AGAIN', syscall: 'getaddrinfo' }));
  });
}

dns.lookup = (host, options, done) => {
  if (findRecord(host) === undefined) return lookup(host, options, done);
  queue.push({ host, options, done });
  runNext();
};
// Earlier releases look up their own name this way.
const lookUpOwn = promises.lookup;
promises.lookup = (host, options) => lookUpOwn(findRecord(host)?.address ?? host, options);
syncBuiltinESMExports();
