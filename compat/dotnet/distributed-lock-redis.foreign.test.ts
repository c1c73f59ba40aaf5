import { describeDotnet } from './describe-dotnet.ts';

describeDotnet(
  {
    id: 'DistributedLockRedis',
    packageName: 'DistributedLock.Redis',
    protocol: 2,
    extendsAutomatically: true,
    list: { returnsAtMajority: true },
  },
  import.meta.url,
);
