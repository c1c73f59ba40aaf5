import { BadOptionsError } from '../base/errors.ts';
import { chosenSettings, variableOf } from './config-table.ts';
import { isServiceLink } from './service-links.ts';

/*
 * A misspelt variable could leave a server without its password. But applications, `fencepost run`
 * and Kubernetes set `FENCEPOST_…` variables too, so only those that resemble ours are refused.
 */

type Environment = Readonly<Record<string, string | undefined>>;

/** A name that a user may write, and the variable that has the intended effect. */
type Spelling = readonly [written: string, variable: string];

/** @throws FencepostError `BAD_OPTION` if a variable resembles a setting of the server */
export function refuseMisspeltSettings(environment: Environment): void {
  refuseMisspeltVariables(environment, [
    ...chosenSettings.flatMap((setting): Spelling[] => [
      [variableOf(setting), variableOf(setting)],
      // The setting's name in a configuration file, such as `bind` for `--host`.
      [variableOf({ flag: setting.name }), variableOf(setting)],
    ]),
    ['FENCEPOST_PASSWORD', 'FENCEPOST_REQUIREPASS'],
    ['FENCEPOST_PASSWORD_FILE', 'FENCEPOST_REQUIREPASS_FILE'],
  ]);
}

/** @throws FencepostError `BAD_OPTION` if an unknown variable resembles one of the spellings */
export function refuseMisspeltVariables(
  environment: Environment,
  spellings: readonly Spelling[],
): void {
  const errors = Object.entries(environment).flatMap(([name, value]) => {
    if (!name.startsWith(prefix) || value === undefined || isServiceLink(name, value)) return [];
    if (spellings.some(([, variable]) => variable === name)) return [];
    const forms = formsOf(name);
    // Only a real variable can be mistyped: `FENCEPOST_BIN` is no attempt at `bind`.
    const similar = spellings.filter(([written, variable]) =>
      written === variable
        ? formsOf(written).some((it) => forms.includes(it))
        : formsOf(written)[0] === forms[0],
    );
    const meant = [...new Set(similar.map(([, variable]) => variable))].join(' or ');
    return meant === '' ? [] : `unknown variable ${name}: write ${meant}, or unset it`;
  });
  if (errors.length > 0) throw new BadOptionsError(errors);
}

const prefix = 'FENCEPOST_';

/**
 * Returns the bare name, and that name without each of its letters. Two names share a form if a
 * letter is added, missing or wrong, or two are swapped. `DATA_DIR` has the same forms as `DATA`.
 */
function formsOf(name: string): readonly string[] {
  const word = name
    .slice(prefix.length)
    .toUpperCase()
    .replace(/[_-]/g, '')
    .replace(/(?<=.)(FILE|DIR|PATH)$/, '');
  return [word, ...Array.from(word, (_, at) => word.slice(0, at) + word.slice(at + 1))];
}
