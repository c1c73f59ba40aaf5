import { describeDotnet } from './describe-dotnet.ts';

describeDotnet(
  {
    id: 'StackExchangeRedis2',
    packageName: 'StackExchange.Redis',
    protocol: 2,
    otherProtocol: 3,
    dependsOnVersion: true,
    isConnection: true,
  },
  import.meta.url,
);
