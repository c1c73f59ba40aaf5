import { execFileSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';

test('requests stay fast objects if the first ones were garbage collected', {
  tags: 'nightly',
}, () => {
  const program = `
    const { Request } = await import('./dist/execution/request.js');
    const create = () => void (new Request().arrivalMicros = 0.5);
    for (let count = 0; count < 20; count += 1) {
      create();
      for (let round = 0; round < 4; round += 1) gc();
    }
    console.log(%HasFastProperties(new Request()));`;
  const flags = ['--expose-gc', '--allow-natives-syntax', '--input-type=module', '-e', program];
  const options = { cwd: repositoryFolder(), encoding: 'utf8' } as const;
  expect(execFileSync(process.execPath, flags, options)).toBe('true\n');
});
