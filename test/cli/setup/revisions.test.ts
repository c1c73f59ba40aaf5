import fs from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { Draft } from '../../../src/cli/setup/draft.ts';
import { addRevision } from '../../../src/cli/setup/revisions.ts';
import { temporaryFolder } from '../../store/temporary-folder.ts';

/** 0.9.0 wrote this for the secret `first`. A machine's files must give the same hashes. */
const sample = fs.readFileSync(new URL('seen-0.9.0.txt', import.meta.url), 'utf8');

function contentWith(secret: string) {
  const files = new Map([
    ['fencepost/fencepost.conf', Buffer.from('port 7379\n')],
    ['fencepost/cluster-secret', Buffer.from(secret)],
    ['fencepost/users.acl', Buffer.from('user default off\nuser app on nopass ~* +@all\n')],
  ]);
  return { files, archives: new Map([['a.tar.gz', Buffer.from('archive')]]) };
}

function setUp(secret: string): string {
  const folder = temporaryFolder();
  fs.mkdirSync(join(folder, 'node-1'), { recursive: true });
  fs.writeFileSync(join(folder, 'node-1/seen'), sample);
  fs.writeFileSync(join(folder, 'revisions'), sample.split(' ')[0] ?? '');
  const content = { ...contentWith(secret), previous: ['node-1'] };
  return addRevision(new Draft(folder), content).seen;
}

test('an unchanged folder of 0.9.0 keeps its revision and the hashes of its parts', () => {
  expect(setUp('first')).toBe(sample);
});

test('a changed folder of 0.9.0 remembers what it had before', () => {
  expect(setUp('second').split('\n')).toEqual([sample.trim(), expect.stringContaining('='), '']);
});
