import { describeDatabaseList } from '../suites/redlock-list-suite.ts';
import { describePhp } from './php-client.ts';

const name = 'php-lock';

describePhp({ name, debianPackages: ['php-malkusch-lock'] }, (clientOf) => {
  describeDatabaseList(
    clientOf({
      id: name,
      name,
      connection: 'predis',
      lacksExtension: true,
      // After its timeout, it throws an error instead of sending the release.
      hidesLateHolder: true,
      storedKey: (lockName) => `lock_${lockName}`,
    }),
  );
});
