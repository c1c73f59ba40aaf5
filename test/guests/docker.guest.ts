import { existsSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { blockWith } from '../harness/manual.ts';
import { repositoryFolder } from '../harness/product.ts';
import { Guest, inGuest } from './guest.ts';
import { paths, quote, shell } from './host.ts';

/* Follows docs/operate/containers.md. The guest is the reader's workstation and the Docker host. */

const guest = new Guest({ number: 9, memoryMb: 4000 });
const compose = 'docker compose -f deploy/compose.yaml';
const testcontainers = `${repositoryFolder()}/test/guests/testcontainers`;
/** Each call of `docker` slows down the containers that are starting. */
const rarely = { interval: 10_000, timeout: 600_000 };
const everyMode = {
  plain: 'OK',
  own: 'OK',
  cluster: 'OK',
  sentinel: 'OK',
  redlock: ['OK', 'OK', 'OK'],
};

test('the guest has Docker, a base image and a clone', async () => {
  const advice = `run "npm ci" in ${testcontainers}`;
  expect(existsSync(`${testcontainers}/node_modules`), advice).toBe(true);
  await guest.boot();
  await shell(`tar -cf slim.tar -C ${paths.slim} --exclude ./etc/apt/sources.list .
    tar -rf slim.tar -C ${paths.cache}/mirror ./etc/apt/sources.list ./srv/debs`);
  await shell(
    `git ls-files -z --cached --others --exclude-standard |
      tar -cf ${paths.run}/clone.tar --null --ignore-failed-read -T -`,
    { cwd: repositoryFolder() },
  );
  await guest.run(`systemctl start docker
    docker import -c 'ENV PATH=/usr/local/bin:/usr/bin' ${inGuest(paths.run)}/slim.tar node:26-slim
    tar -xf ${inGuest(paths.run)}/clone.tar --one-top-level
    tar -xf ${inGuest(paths.archive)}`);
});

// User Mode Linux maps each page separately, so the compiler exceeds the host's vm.max_map_count.
test("the Dockerfile's first stage runs in a chroot of the base image", async () => {
  const dockerfile = readFileSync(`${repositoryFolder()}/deploy/Dockerfile`, 'utf8');
  const [, first = '', ...others] = dockerfile.split(/^(?=FROM )/m);
  const script = first
    .replace(/^FROM .*/, '')
    .replace(/^WORKDIR (.*)/gm, 'mkdir $1; cd $1')
    .replace(/^COPY (.*) (\S+)/gm, '(cd /clone; cp -r $1 "$OLDPWD/$2")')
    .replace(/^RUN (.*)/gm, '($1)');
  await shell(`cp -a ${paths.slim} stage
    cp -a ${paths.cache}/packages/root stage
    tar -C stage -xf clone.tar --one-top-level
    unshare --pid --fork --mount-proc=stage/proc chroot stage \
      env -i HOME=/root PATH=/usr/bin sh -ec ${quote(script)}
    tar -C stage -cf build.tar build`);
  await inClone(
    `cp ${inGuest(paths.run)}/build.tar .; cat > deploy/Dockerfile`,
    `FROM scratch AS build\nADD build.tar /\n${others.join('')}`,
  );
});

test('the image builds, and its server becomes healthy', async () => {
  await paste('docker build');
  await expect
    .poll(() => inClone('docker inspect -f {{.State.Health.Status}} fencepost'), rarely)
    .toBe('healthy\n');
  expect(await paste('call PING')).toContain('PONG');
  const dashboard = 'curl -sSfL -u "default:$(cat deploy/secrets/password)" 127.0.0.1:8379';
  expect(await inClone(dashboard)).toContain('<html');
});

test('a lock survives docker stop and docker start', async () => {
  const token = await acquire('kept');
  await inClone('docker stop fencepost');
  const state = "docker inspect -f '{{.State.Status}} {{.State.ExitCode}}' fencepost";
  expect(await inClone(state)).toBe('exited 0\n');
  await inClone('docker start fencepost');
  await expectKept(token);
});

test("after the guide's step for a snapshot, the server refuses new locks", async () => {
  await inClone('docker stop fencepost');
  await paste('repair --restored');
  await inClone('docker start fencepost');
  await expect.poll(() => tryLock('lost')).toContain('end-recovery');
  await inClone('docker rm --force fencepost');
});

test('without a volume, the image refuses to create data, and `dev` works', async () => {
  const refusal = await inClone('docker run --rm --no-healthcheck fencepost 2>&1 || echo code $?');
  expect(refusal).toMatch(/docker run -v fencepost:\/data.*"dev".*code 64/s);
  await paste('fencepost dev');
  const lock = () => inClone('redis-cli -p 7379 KLOCK report me 60000');
  await expect.poll(lock).toMatch(/^\d{13,}$/m);
  await inClone('docker rm --force $(docker ps --quiet)');
});

test("the manual's test takes a lock through the Redis module of Testcontainers", async () => {
  const page = '../use/local-server';
  await inClone(blockWith('--target test', page));
  await shell(`cp -a ${quote(testcontainers)} .; cat > testcontainers/lock.test.mjs`, {
    input: blockWith('RedisContainer', page),
  });
  // Ryuk, which removes forgotten containers, would need an image from a registry.
  const output = await guest.run(`cd ${inGuest(paths.run)}/testcontainers
    TESTCONTAINERS_RYUK_DISABLED=true DEBUG=testcontainers:containers node lock.test.mjs 2>&1`);
  expect(output).toContain('pass 1');
  expect(output).toContain('open to everyone who can reach port 6379');
});

test("the test image answers .NET's probe, doesn't serve as root, and stops cleanly", async () => {
  await inClone('docker run --detach --name probed fencepost-test --appendonly no');
  await expect.poll(() => inClone('docker exec probed redis-cli ping'), rarely).toBe('PONG\n');
  expect(await inClone('docker exec probed redis-cli -n 1 incr probes')).toBe('1\n');
  expect(await inClone('docker exec probed cat /proc/1/status')).toMatch(/^Uid:\s1000\s/m);
  await inClone('docker stop probed');
  expect(await inClone('docker wait probed; docker rm probed')).toBe('0\nprobed\n');
});

test("the default image has neither the test image's port nor its settings", async () => {
  const [{ Config: config }] = JSON.parse(await inClone('docker image inspect fencepost'));
  expect(Object.keys(config.ExposedPorts).join()).toBe('17379/tcp,7379/tcp,8379/tcp,9379/tcp');
  expect(config.Env.join()).not.toMatch(/FENCEPOST_(PORT|PROTECTED_MODE)/);
  expect(config).toMatchObject({ User: '1000', Entrypoint: ['fencepost'] });
  expect(config.Volumes ?? {}).toEqual({});
});

test('Compose builds the image, and creates a cluster', async () => {
  // Each health check starts Node.js twice, so those of four containers would starve the guest.
  await inClone(`docker image rm fencepost
    sed -i '/^x-node:/a\\  healthcheck: { disable: true }' deploy/compose.yaml`);
  await paste('deploy/secrets/cluster-secret');
  await waitForCluster();
  const limits = await inClone(`${compose} exec node1 cat /proc/1/limits`);
  expect(limits).toMatch(/open files +65536 +65536/);
  await acquire('first');
});

test('all modes work on the Docker host, and those without discovery in a container', async () => {
  await expectClients('host', everyMode);
  const sentinel = expect.stringContaining('ECONNREFUSED 127.0.0.1');
  await expectClients('container', { plain: 'OK', own: 'OK', sentinel });
});

test('a lock survives down and up, with the setting for applications in containers', async () => {
  const token = await acquire('kept');
  await inClone(`${compose} down`);
  expect(await inClone('docker ps --all --quiet')).toBe('');
  await paste('CLIENTS_IN_CONTAINERS');
  await waitForCluster();
  await expectKept(token);
});

test('all modes then work in a container, and those without discovery on the host', async () => {
  await expectClients('container', everyMode);
  const sentinel = expect.stringMatching(/getaddrinfo \w+ node\d/);
  await expectClients('host', { plain: 'OK', own: 'OK', sentinel });
});

test('after lost volumes, a bare up refuses the held lock until the period is ended', async () => {
  await inClone(`${compose} down --volumes; ${compose} up --detach`);
  await waitForInit();
  await expect.poll(() => tryLock('kept')).toContain('end-recovery');
  await paste('end-recovery');
  await acquire('kept');
});

/** Pastes the block that contains `text`, and detaches where the reader opens a second terminal. */
function paste(text: string): Promise<string> {
  const script = blockWith(text, 'containers')
    .replace(/^docker run(?!.* repair )|yaml up$/gm, '$& --detach')
    // On a busy host, the guest needs more than the image's 10 s for a health check.
    .replace(/^docker run/m, '$& --health-timeout 2m');
  return inClone(script);
}

function inClone(script: string, input = ''): Promise<string> {
  return guest.run(`cd clone; export GODEBUG=asyncpreemptoff=1\n${script}`, { input });
}

function call(command: string): Promise<string> {
  return inClone(`REDISCLI_AUTH=$(cat deploy/secrets/password) redis-cli -e -p 7379 ${command}`);
}

/** Returns the token of a new lock, which must follow the clock. */
async function acquire(name: string): Promise<number> {
  const token = Number(await call(`KLOCK ${name} me 3600000`));
  expect(token).toBeGreaterThan(1e12);
  return token;
}

/** Returns the reply to a request for a lock, even if it is an error. */
function tryLock(name: string): Promise<string> {
  return call(`KLOCK ${name} rival 3600000 2>&1 || true`);
}

async function expectKept(token: number): Promise<void> {
  await expect.poll(() => call('KGET kept')).toContain(String(token));
  expect(await acquire('next')).toBeGreaterThan(token);
}

async function waitForInit(): Promise<void> {
  const init = "docker inspect -f '{{.State.Status}} {{.State.ExitCode}}' fencepost-init-1";
  await expect.poll(() => inClone(init), rarely).toBe('exited 0\n');
}

async function waitForCluster(): Promise<void> {
  await waitForInit();
  await expect.poll(() => paste('cluster status')).toContain(': ok, ');
}

/** Runs the modes that `replies` names. The Redlock list is the one that the status prints. */
async function expectClients(place: 'host' | 'container', replies: object): Promise<void> {
  const status = 'redlock' in replies ? await paste('cluster status') : '';
  const [, list = ''] = /Redlock libraries: (\S+)/.exec(status) ?? [];
  const node = {
    host: 'cd ../package; NODES=127.0.0.1:7379,127.0.0.1:7380,127.0.0.1:7381 node',
    container: `docker run --rm -i --no-healthcheck --network fencepost_default --entrypoint node \
      -e PASSWORD -e REDLOCK -e NODES=node1:7379,node2:7379,node3:7379 fencepost`,
  }[place];
  const output = await inClone(
    `export PASSWORD=$(cat deploy/secrets/password) REDLOCK=${list}
    ${node} --input-type=module - ${Object.keys(replies).join(' ')}`,
    readFileSync(new URL('docker-clients.js', import.meta.url), 'utf8'),
  );
  expect(JSON.parse(output)).toEqual(replies);
}
