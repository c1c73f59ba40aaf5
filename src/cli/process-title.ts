import { writeFileSync } from 'node:fs';
import { basename } from 'node:path';

/**
 * Masks the passwords in this process's entry in the process list, which every account can read.
 * The other words stay, so that `pgrep -f` still finds the process.
 */
export function hidePasswords(): void {
  const words = [process.argv0, ...process.execArgv, ...process.argv.slice(1)];
  const masked = maskPasswords(words);
  if (masked.every((word, at) => word === words[at])) return;
  process.title = masked.join(' ');
  try {
    // On Linux, the title has also replaced the name that `pgrep` and `top` use.
    writeFileSync('/proc/self/comm', basename(process.argv0));
  } catch {
    // Other systems lack that file.
  }
}

/** Masks too much rather than too little, because the arguments may be mistyped. */
export function maskPasswords(words: readonly string[]): readonly string[] {
  const callAt = words.indexOf('call');
  const commandAt =
    callAt === -1 ? -1 : words.findIndex((word, at) => at > callAt && secretCommand.test(word));
  return words.map((word, at) => {
    const isArgument = commandAt !== -1 && at > commandAt;
    if (isArgument || passwordFlag.test(words[at - 1] ?? '')) return MASK;
    // A whole command may be in one pair of quotes.
    if (at === commandAt) return word.replace(/\s.+/s, ` ${MASK}`);
    return word
      .replace(/^(-[b-z]*a|--[a-z-]*(?:pass|password|auth)[= ]).+/s, `$1${MASK}`)
      .replace(/(:\/\/).*@/s, `$1${MASK}@`)
      .replace(/^(--[a-z-]+=)?(?!.*:\/\/).*:.*@/s, `$1${MASK}@`)
      .replace(/(password=).+/is, `$1${MASK}`);
  });
}

/** One character, because the title can't be longer than the arguments. */
const MASK = '*';

const passwordFlag = /^(-[b-z]*a|--[a-z-]*(pass|password|auth))$/;

/** The Redis commands whose arguments may contain a password. */
const secretCommand = /^"?(AUTH|HELLO|ACL|CONFIG|MIGRATE|SENTINEL)\b/i;
