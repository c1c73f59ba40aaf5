import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestAuthority } from '../../test/harness/certificates.ts';

/** TLS and users for the clients. The tests themselves use the plain port, as `default`. */
export class Access {
  readonly authority = new TestAuthority();
  readonly login = { user: 'app', password: 'secret', ca: this.authority.cert };
  /** The flags for every node, in addition to `--tls-port`. */
  readonly args: readonly string[];

  constructor() {
    const { cert, key } = this.authority.issue('node');
    const users = join(this.authority.folder, 'users.acl');
    const lines = [
      'user default on nopass ~* &* +@all',
      'user app on >secret ~app:* &* +@lock',
      'user smallest on >secret ~app:* +klock +kextend +kunlock',
      // StackExchange.Redis can't connect without these two commands.
      'user smallest-csharp on >secret ~app:* +klock +kextend +kunlock +echo +ping',
    ];
    writeFileSync(users, `${lines.join('\n')}\n`, { mode: 0o600 });
    this.args = [
      ...['--tls-cert-file', cert, '--tls-key-file', key, '--tls-auth-clients', 'no'],
      ...['--aclfile', users],
    ];
  }
}
