import { displayText, encodeText, isBinary } from './lossless-text.ts';

/**
 * Returns JSON that every parser reads the same way, and that is safe to print in a terminal.
 *
 * Parsers reject or replace the unpaired surrogates of `decodeText`. So a field such as `name`
 * whose bytes aren't UTF-8 has replacement characters, and `nameBase64` has the exact bytes.
 *
 * @param names the fields that have another name in JSON, at any depth
 */
export function jsonText(value: unknown, names?: ReadonlyMap<string, string>): string {
  // A replacer is slow, and few values need it.
  let text = names === undefined ? JSON.stringify(value) : undefined;
  if (text === undefined || text.includes('\\udc')) {
    text = JSON.stringify(value, (_, each: unknown) => withBase64(each, names));
  }
  return text.replace(/[^ -~]/gu, (character) =>
    displayText(character) === character ? character : character.replace(/[\s\S]/g, escapeUnit),
  );
}

/** Returns the text with U+FFFD for the bytes that aren't UTF-8. */
export function lossyText(text: string): string {
  return encodeText(text).toString('utf8');
}

function withBase64(value: unknown, names?: ReadonlyMap<string, string>): unknown {
  if (typeof value === 'string') return lossyText(value);
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  const fields: Record<string, unknown> = {};
  for (const [ownName, field] of Object.entries(value)) {
    const name = names?.get(ownName) ?? ownName;
    fields[name] = field;
    if (typeof field === 'string' && isBinary(field)) {
      fields[`${name}Base64`] = encodeText(field).toString('base64');
    }
  }
  return fields;
}

function escapeUnit(unit: string): string {
  return `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
