import { expect, test } from 'vitest';
import { parseRedisUrl } from '../../../src/client/options/redis-url.ts';

test.each([
  ['redis://cache', {}],
  ['redis://cache/', {}],
  ['redis://cache:6380/3', { port: 6380, database: 3 }],
  ['redis://cache:80/0', { port: 80, database: 0 }],
  ['REDISS://cache', { usesTls: true }],
  ['valkeys://cache', { usesTls: true }],
  ['redis://[::1]:7379', { host: '::1', port: 7379 }],
  ['redis://:secret@cache', { password: 'secret' }],
  ['redis://secret@cache:1', { password: 'secret', port: 1 }],
  ['redis://ann:@cache', { username: 'ann' }],
  ['redis://a%40b:%2F%3F%23%25%C3%A4+@cache', { username: 'a@b', password: '/?#%ä+' }],
  [
    'redis://ann:a:b@c@[fe80::1]/2',
    { username: 'ann', password: 'a:b@c', host: 'fe80::1', database: 2 },
  ],
  ['redis://cache?db=4&password=a+b%26', { database: 4, password: 'a+b&' }],
])('%s is parsed', (url, parts) => {
  expect(parseRedisUrl(url)).toEqual({ host: 'cache', usesTls: false, ...parts });
});

test.each([
  ['cache:6379', 'must start with redis://'],
  ['http://:hunter2@cache', 'must start with redis://'],
  ['redis://', 'no host'],
  ['redis://:hunter2@', 'host or port'],
  ['redis://ann:hunter2', 'host or port'],
  ['redis://:hunter2@cache:65536', 'host or port'],
  ['redis://:hunter2@cache:0', 'between 1 and 65535'],
  ['redis://:hunter2@::1', 'host or port'],
  ['redis://ann:12/hunter2@cache', 'percent-encode'],
  ['redis://ann:12#hunter2@cache', 'percent-encode'],
  ['redis://ann:12?hunter2@cache', 'percent-encode'],
  ['redis://:hunter2%zz@cache', 'percent-encode'],
  ['redis://:hunter2\n@cache', 'control character'],
  ['redis://cache/hunter2', 'must be a number'],
  ['redis://cache/-1', 'must be a number'],
  ['redis://cache/1?db=2', 'two different values for the database'],
  ['redis://:hunter2@cache?password=other', 'two different values for the password'],
  ['redis://:hunter2@cache?ssl=true', 'only contain db and password'],
])('%j is refused without being quoted', (url, problem) => {
  expect(() => parseRedisUrl(url)).toThrow(problem);
  expect(() => parseRedisUrl(url)).not.toThrow('hunter2');
});
