/*
 * The package bundles one version of ioredis, and the application may have another. Public
 * parameters therefore use these types, and never those of the bundled version.
 */
import type { ConnectionOptions } from 'node:tls';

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
