import { findCanonicalFlags } from '../partition/key-event-flags.ts';
import type { Setting } from './config-table.ts';
import { addPatterns, splitPatterns } from './key-patterns.ts';

/** The value in canonical form, or the reason why it is invalid, in Redis' wording. */
type Checked =
  { readonly ok: true; readonly text: string } | { readonly ok: false; readonly problem: string };

/** Validates a value from a flag, an environment variable or CONFIG SET. */
export function checkSetting(setting: Setting, given: string): Checked {
  switch (setting.kind) {
    case 'text': {
      const isValid = setting.pattern?.test(given) ?? true;
      return isValid ? valid(given) : invalid(setting.requirement ?? 'argument is not valid');
    }
    case 'integer': {
      const { word } = setting;
      if (word !== undefined && given.toLowerCase() === word) return valid(word);
      if (!/^-?[0-9]{1,15}$/.test(given)) {
        const other = word === undefined ? '' : `, and isn't '${word}'`;
        return invalid(`argument couldn't be parsed into an integer${other}`);
      }
      return checkRange(setting, Number(given));
    }
    case 'bytes': {
      const bytes = parseBytes(given);
      if (bytes === undefined) return invalid('argument must be a memory value');
      return checkRange(setting, bytes);
    }
    case 'yes-no': {
      const lower = given.toLowerCase();
      const isValid = lower === 'yes' || lower === 'no';
      return isValid ? valid(lower) : invalid("argument must be 'yes' or 'no'");
    }
    case 'choice': {
      const lower = given.toLowerCase();
      const wanted = setting.synonyms?.[lower] ?? lower;
      const choice = setting.choices.find((each) => each.toLowerCase() === wanted);
      if (choice !== undefined) return valid(choice);
      const choices = setting.choices.join(', ');
      return invalid(`argument(s) must be one of the following: ${choices}`);
    }
    case 'event-flags': {
      const flags = findCanonicalFlags(given);
      if (flags !== undefined) return valid(flags);
      return invalid("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.");
    }
    case 'patterns':
      return valid(addPatterns('', splitPatterns(given)));
  }
}

function checkRange({ min, max }: { readonly min: number; readonly max: number }, value: number) {
  if (value >= min && value <= max) return valid(String(value));
  return invalid(`argument must be between ${min} and ${max} inclusive`);
}

/** Redis' units: `kb`, `mb`, `gb` are powers of 1024, `k`, `m`, `g` of 1000. */
const unitBytes: Readonly<Record<string, number>> = {
  '': 1,
  b: 1,
  k: 1000,
  kb: 1024,
  m: 1000 ** 2,
  mb: 1024 ** 2,
  g: 1000 ** 3,
  gb: 1024 ** 3,
};

function parseBytes(given: string): number | undefined {
  const parts = /^([0-9]{1,16})([a-z]*)$/i.exec(given);
  const unit = unitBytes[parts?.[2]?.toLowerCase() ?? 'none'];
  return unit === undefined ? undefined : Number(parts?.[1]) * unit;
}

function valid(text: string): Checked {
  return { ok: true, text };
}

function invalid(problem: string): Checked {
  return { ok: false, problem };
}
