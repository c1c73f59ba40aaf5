import { execFileSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { findFailure } from '../../test/harness/requirements.ts';
import { canDescribe } from '../adapters/driver-build.ts';
import { drivenClient } from '../adapters/lock-driver.ts';
import { describeClusterClient, describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';

/* Tests redis-rb, which has no locks of its own, with the recipe from the Redis documentation. */

const program = fileURLToPath(new URL('./lock_driver.rb', import.meta.url));
const showVersion = 'require "redis"; print Redis::VERSION';
const findProblem = () => findFailure(['ruby', '-e', showVersion], 'Debian: ruby-redis');

if (canDescribe('redis-rb', 'ruby', findProblem)) {
  const version = execFileSync('ruby', ['-e', showVersion], { encoding: 'utf8' });
  const library = { version, protocol: 2 } as const;
  const client = drivenClient({ ...library, name: 'redis-rb', command: ['ruby', program] });
  describeLockClient(client, import.meta.url);
  describeForwardedClient(client);
  describeClusterClient(
    drivenClient({
      ...library,
      name: 'redis-rb (cluster)',
      command: ['ruby', program, '--cluster'],
    }),
  );
}
