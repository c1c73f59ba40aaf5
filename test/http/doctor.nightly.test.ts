import { afterAll, beforeAll, expect, test } from 'vitest';
import { CarelessClients } from '../harness/locking-bugs.ts';
import { HttpServer } from './http-client.ts';

let http: HttpServer;
let clients: CarelessClients;

beforeAll(async () => {
  http = await HttpServer.start({ args: ['--requirepass', 'secret'] });
  clients = await CarelessClients.open(http.process.port, ['AUTH', 'secret'], ['SELECT', '2']);
});

afterAll(async () => {
  clients?.close();
  await http?.stop();
});

const askAs = (login: string) =>
  http.ask('GET', '/v1/doctor', { headers: { authorization: `Bearer ${login}` } });

test('a new server has no findings', async () => {
  const body = { sinceMs: expect.any(Number), omitted: 0, findings: [] };
  expect(await askAs('secret')).toMatchObject({ status: 200, body });
});

test('a finding names its client, its database and the exact bytes of its key', async () => {
  await clients.deleteLate('id:\xff');
  const finding = expect.objectContaining({
    kind: 'lock-taken-away',
    clientName: 'billing',
    clientHost: '127.0.0.1',
    count: 1,
    serious: true,
    key: 'id:\ufffd',
    keyBase64: btoa('id:\xff'),
    db: 2,
    message: expect.stringContaining('mailer'),
  });
  expect((await askAs('secret')).body).toHaveProperty(
    'findings',
    expect.arrayContaining([finding]),
  );
});

test('the route runs as the user of the request', async () => {
  await clients.releaseLate('app:1');
  await clients.mailer.sendAll([
    ['ACL', 'SETUSER', 'app', 'on', '>pw', '~app:*', '+kdoctor'],
    ['ACL', 'SETUSER', 'guest', 'on', '>pw', '+ping'],
  ]);
  expect((await askAs('app:pw')).body).toMatchObject({ findings: [{ key: 'app:1' }] });
  expect((await askAs('guest:pw')).status).toBe(403);
  expect((await http.ask('GET', '/v1/doctor')).status).toBe(401);
});
