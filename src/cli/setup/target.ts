import fs from 'node:fs';
import type { Login } from '../../client/connection/connection.ts';
import { describeUsers } from '../../commands/users/users.ts';
import { fingerprintOf } from '../../config/pem-files.ts';
import { readPasswordFile } from '../../config/secret-files.ts';
import { readTlsFiles } from '../connection-options.ts';
import { remarkOnPassword } from '../exit-codes.ts';
import { archiveChecksums } from './archives.ts';
import { type Draft, refusal } from './draft.ts';
import { addToHistory, type History, readHistory } from './history.ts';
import { type Member, membersOf, peersOf } from './members.ts';
import {
  configFile,
  findName,
  installerSettings,
  type NodeSettings,
  readNodeSettings,
} from './settings.ts';
import type { ApplyFlags } from './setup-command.ts';
import { checkAdministrator, currentUsers, findUsers } from './users.ts';

/** The cluster that a folder describes, and the way to reach it. */
export interface Target {
  readonly members: readonly Member[];
  /** The values that CONFIG GET must return. */
  readonly settings: ReadonlyMap<string, string>;
  /**
   * The lines of the users file. Unlike those of ACL LIST, they lack the password of `requirepass`.
   */
  readonly userRules: readonly string[];
  /** Undefined if the folder doesn't provide the certificates. */
  readonly fingerprint: string | undefined;
  /** Archives of the same version can differ, for example by a security update of Node.js. */
  readonly checksums: readonly string[];
  /** Has only the folder's present version. */
  readonly current: History;
  readonly history: History;
  readonly port: number;
  /** The most likely one comes first. */
  readonly logins: readonly Login[];
}

/** Also records the present version, because the cluster is about to get parts of it. */
export function readTarget(draft: Draft, flags: ApplyFlags): Target {
  if (!draft.has(configFile)) throw refusal('run this command in the folder of "cluster setup"');
  const settings = readNodeSettings(draft);
  const { config } = settings;
  const members = membersOf(config.text('peers'));
  const users = findUsers(draft, config);
  const current = { ...currentUsers(draft, users), peers: [peersOf(members)] };
  addToHistory(draft, current);
  const history = readHistory(draft);
  const [cert, key, ca] = (['tls-cert-file', 'tls-key-file', 'tls-ca-cert-file'] as const).map(
    (setting) => {
      const name = findName(config.text(setting));
      return name && draft.pathOf(name);
    },
  );
  const own = config.text('tls-auth-clients') === 'yes' ? { cert, key } : {};
  const tls = config.number('tls-port')
    ? readTlsFiles({ cacert: draft.pathOf('ca.crt'), ...own })
    : undefined;
  const adminPasswords = new Set([...current.adminPasswords, ...history.adminPasswords]);
  const logins = [
    ...givenLogins(flags),
    ...[...adminPasswords].map((password) => ({ username: 'admin', password })),
    ...loadedLogins(draft),
    ...(users === undefined || config.text('requirepass') !== ''
      ? [{ password: config.text('requirepass') }]
      : []),
  ];
  if (logins.length === 0)
    throw refusal('admin.password is missing; put it back, or use --requirepass-file');
  if (users !== undefined) checkAdministrator(users, logins);
  return {
    members,
    settings: comparedSettings(settings),
    userRules: users === undefined ? [] : describeUsers(users.first),
    fingerprint: cert && ca && fingerprintOf(readTlsFiles({ cert, key, cacert: ca })),
    checksums: archiveChecksums(draft),
    current,
    history,
    port: config.number('tls-port') || config.number('port'),
    logins: logins.map((login) => ({ ...login, tls })),
  };
}

/** Returns the login of `cluster.env`. A password outside the folder may be another cluster's. */
function loadedLogins({ folder }: Draft): readonly Login[] {
  const { FENCEPOST_USER: user = 'default', FENCEPOST_REQUIREPASS_FILE: file = '' } = process.env;
  const isOwn = fs.existsSync(file) && fs.realpathSync(file).startsWith(`${folder}/`);
  return isOwn ? givenLogins({ user, requirepassFile: file }) : [];
}

function givenLogins({ user, requirepassFile }: ApplyFlags): readonly Login[] {
  if (requirepassFile === undefined) {
    if (user !== undefined) throw refusal('--user needs --requirepass-file');
    return [];
  }
  const password = readPasswordFile(requirepassFile, fs.readFileSync, remarkOnPassword);
  return [{ username: user ?? 'admin', password }];
}

/** The members and the files are compared by their effects instead. */
function comparedSettings({ values }: NodeSettings): ReadonlyMap<string, string> {
  return new Map(
    [...values].filter(([name, value]) => {
      const isAutomatic = value === '0' && ['maxmemory', 'partitions'].includes(name);
      const isFile = name === 'config-file' || findName(value) !== undefined;
      return name !== 'peers' && !isFile && !isAutomatic && !(name in installerSettings);
    }),
  );
}
