/*
 * The package bundles one version of ioredis, and the application may have another. Public
 * parameters therefore use these types, and never those of the bundled version.
 */
import type { ConnectionOptions } from 'node:tls';

/** The options of ioredis 5.0 to 6.2, except `replyMapping`. */
export type IoredisOptions = {
  host?: string | undefined;
  port?: number;
  path?: string;
  family?: number | undefined;
  username?: string | undefined;
  password?: string | undefined;
  db?: number | undefined;
  keyPrefix?: string | undefined;
  tls?: TlsOptions | undefined;
  connectionName?: string | undefined;
  clientInfoTag?: string | undefined;
  disableClientInfo?: boolean | undefined;
  keepAlive?: number | undefined;
  noDelay?: boolean | undefined;
  lazyConnect?: boolean | undefined;
  enableReadyCheck?: boolean | undefined;
  readOnly?: boolean | undefined;
  monitor?: boolean | undefined;
  stringNumbers?: boolean | undefined;
  showFriendlyErrorStack?: boolean | undefined;
  protocol?: VersionDependent;
  Connector?: VersionDependent;
  himportFieldsets?: VersionDependent;
  scripts?: Record<string, Script> | undefined;

  connectTimeout?: number | undefined;
  disconnectTimeout?: number | undefined;
  commandTimeout?: number | undefined;
  socketTimeout?: number | undefined;
  blockingTimeout?: number | undefined;
  blockingTimeoutGrace?: number | undefined;
  retryStrategy?: RetryStrategy | null | undefined;
  reconnectOnError?: ((error: Error) => boolean | 1 | 2) | null | undefined;
  maxRetriesPerRequest?: number | null | undefined;
  maxLoadingRetryTime?: number | undefined;
  autoResubscribe?: boolean | undefined;
  autoResendUnfulfilledCommands?: boolean | undefined;

  enableOfflineQueue?: boolean | undefined;
  offlineQueue?: boolean | undefined;
  commandQueue?: boolean | undefined;
  enableAutoPipelining?: boolean | undefined;
  autoPipeliningIgnoredCommands?: string[] | undefined;

  name?: string | undefined;
  role?: VersionDependent;
  sentinels?: Partial<Address & { family: number }>[] | undefined;
  sentinelUsername?: string | undefined;
  sentinelPassword?: string | undefined;
  sentinelTLS?: TlsOptions | undefined;
  enableTLSForSentinelMode?: boolean | undefined;
  sentinelRetryStrategy?: RetryStrategy | undefined;
  sentinelReconnectStrategy?: RetryStrategy | undefined;
  sentinelCommandTimeout?: number | undefined;
  sentinelMaxConnections?: number | undefined;
  updateSentinels?: boolean | undefined;
  failoverDetector?: boolean | undefined;
  preferredSlaves?:
    | ((replicas: Replica[]) => Replica | null)
    | Preference
    | Preference[]
    | undefined;
  natMap?: Record<string, Address> | ((address: string) => Address | null) | undefined;

  maintNotifications?: VersionDependent;
  maintEndpointType?: VersionDependent;
  maintRelaxedCommandTimeout?: VersionDependent;
  maintRelaxedSocketTimeout?: VersionDependent;
};

/** The options of `tls.connect`, in a form that also accepts ioredis' type for its option `tls`. */
export interface TlsOptions extends ConnectionOptions {
  profile?: VersionDependent;
  /**
   * Not an option. In ioredis 6.2, `tls` may be a string, which TypeScript accepts here only if the
   * two types share a property. A union with `string` couldn't be passed back to ioredis 6.0.
   */
  readonly length?: number;
}

// biome-ignore lint/suspicious/noExplicitAny: values pass to and from the application's ioredis
type VersionDependent = any;

// biome-ignore lint/suspicious/noConfusingVoidType: ioredis accepts a function without a result
type RetryStrategy = (attempts: number) => number | null | void;

type Script = { lua: string; numberOfKeys?: number | undefined; readOnly?: boolean | undefined };
type Address = { host: string; port: number };
type Replica = { ip: string; port: string; flags?: string | undefined };
type Preference = { ip: string; port: string; prio?: number | undefined };
