import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { restoreChangedFiles } from './changed-files.ts';

test.each([false, true])('only changed files are restored (in place: %s)', (isInPlace) => {
  const root = fs.mkdtempSync(join(tmpdir(), 'fencepost-test-'));
  onTestFinished(() => fs.rmSync(root, { recursive: true }));
  const [from, to] = [join(root, 'copy'), join(root, 'data')];
  const write = (folder: string, name: string, text: string, second: number): void => {
    fs.mkdirSync(join(folder, 'log'), { recursive: true });
    fs.writeFileSync(join(folder, 'log', name), text);
    fs.utimesSync(join(folder, 'log', name), second, second);
  };
  for (const name of ['changed', 'same second', 'missing']) write(from, name, 'old', 10);
  write(to, 'changed', 'new', 11);
  write(to, 'same second', 'new', 10.5);
  write(to, 'added', 'new', 11);
  const changed = join(to, 'log', 'changed');
  const { ino } = fs.statSync(changed);

  expect(restoreChangedFiles({ from, to, isInPlace })).toEqual({ written: 2, skipped: 1 });
  const names = fs.readdirSync(join(to, 'log')).sort();
  const texts = names.map((name) => `${name}: ${fs.readFileSync(join(to, 'log', name))}`);
  expect(texts).toEqual(['changed: old', 'missing: old', 'same second: new']);
  expect(fs.statSync(changed).mtimeMs).toBe(10_000);
  expect(fs.statSync(changed).ino === ino).toBe(isInPlace);
});
