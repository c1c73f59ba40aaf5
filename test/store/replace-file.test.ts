import fs from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { nodeDisk } from '../../src/store/platform.ts';
import { replaceFile } from '../../src/store/replace-file.ts';

function newFile(): { readonly folder: string; readonly file: string } {
  const folder = fs.mkdtempSync(path.join(tmpdir(), 'fencepost-replace-'));
  onTestFinished(() => {
    vi.restoreAllMocks();
    fs.rmSync(folder, { recursive: true });
  });
  return { folder, file: path.join(folder, 'file') };
}

const modeOf = (file: string): number => fs.statSync(file).mode & 0o777;

test('a new file is private, and an existing one keeps its mode unless one is given', () => {
  const { folder, file } = newFile();
  replaceFile(file, 'one');
  expect(modeOf(file)).toBe(0o600);
  fs.chmodSync(file, 0o666);
  replaceFile(file, 'two');
  expect(modeOf(file)).toBe(0o666);
  replaceFile(file, Buffer.of(0xff), { mode: 0o640 });
  expect([modeOf(file), fs.readFileSync(file)]).toEqual([0o640, Buffer.of(0xff)]);
  expect(fs.readdirSync(folder)).toEqual(['file']);
});

test('the target of a symbolic link is replaced, not the link', () => {
  const { file } = newFile();
  fs.writeFileSync(file, 'old');
  fs.symlinkSync(file, `${file}.link`);
  replaceFile(`${file}.link`, 'new');
  expect(fs.lstatSync(`${file}.link`).isSymbolicLink()).toBe(true);
  expect(fs.readFileSync(file, 'utf8')).toBe('new');
});

test('the content is synced before the rename, and the folder after it', () => {
  const steps = (['fdatasyncSync', 'renameSync', 'fsyncSync'] as const).map((step) =>
    vi.spyOn(nodeDisk, step),
  );
  replaceFile(newFile().file, 'new');
  const order = steps.flatMap(({ mock }) => mock.invocationCallOrder);
  expect(order).toHaveLength(3);
  expect(order).toEqual(order.toSorted((left, right) => left - right));
});

test.each(['writeSync', 'fdatasyncSync', 'renameSync'] as const)(
  'a failure of %s keeps the old content and leaves no draft',
  (step) => {
    const { folder, file } = newFile();
    fs.writeFileSync(file, 'old');
    vi.spyOn(nodeDisk, step).mockImplementation(() => {
      throw new Error('no space left');
    });
    expect(() => replaceFile(file, 'new')).toThrow('no space left');
    expect([fs.readFileSync(file, 'utf8'), fs.readdirSync(folder)]).toEqual(['old', ['file']]);
  },
);

test('a folder is not replaced', () => {
  expect(() => replaceFile(newFile().folder, 'new')).toThrow('is not a regular file');
});
