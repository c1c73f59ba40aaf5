import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { describe, expect, test } from 'vitest';
import type { ServerKind } from '../../test/harness/server-process.ts';
import { targetAndControl, withServer } from '../harness/target.ts';
import { describePhp } from './php-client.ts';

/* Runs the scenarios of symfony_scenarios.php with Fencepost, and with Redis as the control. */

const program = fileURLToPath(new URL('./symfony_scenarios.php', import.meta.url));
const debianPackages = ['php-symfony-semaphore', 'php-symfony-lock'] as const;

describePhp({ name: 'Symfony Semaphore', debianPackages }, () => {
  describe.each(targetAndControl())('Symfony on %s', (kind) => {
    test('a semaphore grants 1,000 permits, and again after a release or expiry', async () => {
      expect(JSON.parse(await run('semaphore', kind))).toEqual({
        granted: 1_000,
        heldAfterRefresh: true,
        twoPermitsAfterOneRelease: false,
        twoPermitsAfterTwoReleases: true,
        twoPermitsAfterExpiry: true,
        onePermitTooMany: false,
      });
    });

    test('demotion and promotion pass a lock to the next writer, with a larger token', async () => {
      const { steps, tokens } = JSON.parse(await run('handover', kind));
      expect(steps).toEqual({
        aWrites: true,
        aIsDemoted: true,
        bReads: true,
        bIsPromotedEarly: false,
        bIsPromoted: true,
      });
      if (kind === 'redis') return;
      expect(tokens.aAfterRefresh).toBe(tokens.a);
      expect(tokens.b).toBeGreaterThan(tokens.a);
    });
  });
});

function run(scenario: string, kind: ServerKind): Promise<string> {
  return withServer({ kind }, async ({ port }) => {
    const { stdout } = await promisify(execFile)('php', [program, scenario, String(port)]);
    return stdout;
  });
}
