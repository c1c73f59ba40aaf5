import fs from 'node:fs';
import { dirname } from 'node:path';
import type { Logger } from 'pino';
import { messageOf } from '../base/errors.ts';
import type { Config } from '../config/config.ts';
import { replaceFile } from '../store/replace-file.ts';

/* Remembers that this machine has held a cluster, even after its data folder is gone. */

export function wasMember(config: Config): boolean {
  return fs.existsSync(config.text('member-file'));
}

/** A failure doesn't stop the node, because the cluster may need it. */
export function recordMembership(config: Config, log: Logger): void {
  const file = config.text('member-file');
  if (file === '' || wasMember(config)) return;
  try {
    fs.mkdirSync(dirname(file), { recursive: true });
    replaceFile(file, '');
  } catch (cause) {
    const risk = 'after a loss of its data, this node could help create an empty cluster';
    log.warn({ file, reason: messageOf(cause) }, `cannot write the member file; ${risk}`);
  }
}
