import { afterAll, expect, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import { forgetCompiledScripts } from '../../src/commands/scripting/script-sources.ts';

/*
 * Runs before each file of `npm test`. These files share their worker and its modules, in an order
 * that differs between runs. So a file that leaves changed state fails itself, not a later one.
 */

const stateOf = () => ({
  limits: { ...limits },
  timing: { ...timing },
  environment: { ...process.env },
  folder: process.cwd(),
  hasFakeTimers: vi.isFakeTimers(),
});

const before = stateOf();
forgetCompiledScripts();

afterAll(() => {
  expect(stateOf(), 'the state that this file leaves to the next').toEqual(before);
});
