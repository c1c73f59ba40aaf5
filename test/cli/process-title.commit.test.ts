import { readFileSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { maskPasswords } from '../../src/cli/process-title.ts';
import { Connection } from '../harness/connection.ts';
import { startServer } from '../harness/server-process.ts';

test.each([
  ['serve --requirepass pw --port 1', 'serve --requirepass * --port 1'],
  ['serve --requirepass=pw', 'serve --requirepass=*'],
  ['-a pw lock x', '-a * lock x'],
  ['run -qa pw x -- job', 'run -qa * x -- job'],
  ['watch -apw', 'watch -a*'],
  ['run --url redis://:p@w/@host:1 x', 'run --url redis://*@host:1 x'],
  ['import --url=rediss://pw@host', 'import --url=rediss://*@host'],
  ['shell -u redis://host?password=pw', 'shell -u redis://host?password=*'],
  ['shell --node=app:pw@host:1', 'shell --node=*@host:1'],
  ['call -p 1 auth app pw', 'call -p 1 auth * *'],
  ['call ACL SETUSER app >pw', 'call ACL * * *'],
  ['call CONFIG SET requirepass pw', 'call CONFIG * * *'],
  ['call HELLO 3 AUTH app pw', 'call HELLO * * * *'],
])('the title of "%s" is "%s"', (given, title) => {
  expect(maskPasswords(given.split(' ')).join(' ')).toBe(title);
});

test.each([
  'serve --requirepass-file password --announce host:1',
  'run --url redis://host:1 auth -- mail me@example.com',
  'call GET key',
])('"%s" has nothing to mask', (given) => {
  expect(maskPasswords(given.split(' ')).join(' ')).toBe(given);
});

test.skipIf(process.platform !== 'linux')(
  'a server hides its password, and keeps its name and its other arguments',
  async () => {
    const server = await startServer({ args: ['--requirepass', 'correct-horse'] });
    onTestFinished(async () => void (await server.stop()));
    const read = (pid: unknown, file: string) => readFileSync(`/proc/${pid}/${file}`, 'utf8');
    expect(read(server.pid, 'cmdline')).toMatch(/fencepost\.js serve .*--requirepass \*/);
    expect(read(server.pid, 'cmdline')).not.toContain('horse');
    expect(read(server.pid, 'comm')).toBe('node\n');
    const client = await Connection.open(server.port);
    expect(await client.send('AUTH', 'correct-horse')).toBe('OK');
    client.close();
  },
);
