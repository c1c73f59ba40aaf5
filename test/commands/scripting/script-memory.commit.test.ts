import { expect, onTestFinished, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { forgetCompiledScripts } from '../../../src/commands/scripting/script-sources.ts';
import { collectGarbage } from '../../harness/garbage.ts';
import { OnePartition } from '../one-partition.ts';

test('compiled scripts take about as much memory as their limit allows', {
  tags: 'nightly',
}, () => {
  const { compiledScriptBytesMax } = limits;
  onTestFinished(() => void Object.assign(limits, { compiledScriptBytesMax }));
  Object.assign(limits, { compiledScriptBytesMax: 1_000_000 });
  forgetCompiledScripts();
  const partition = new OnePartition();
  const body = "if redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1]) end ";
  for (let at = 0; at < 500; at += 1) partition.run('SCRIPT', 'LOAD', `${body.repeat(8)}--${at}`);
  collectGarbage();
  const before = process.memoryUsage().heapUsed;
  forgetCompiledScripts();
  collectGarbage();
  const freedBytes = before - process.memoryUsage().heapUsed;
  expect(freedBytes).toBeGreaterThan(500_000);
  expect(freedBytes).toBeLessThan(4_000_000);
});
