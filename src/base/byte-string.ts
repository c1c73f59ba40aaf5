/**
 * A JavaScript string in which every code unit represents one byte (latin1).
 *
 * Bytes are decoded once, when they are read from a socket, and encoded once, when they are
 * written. In between, keys and values are byte strings: a `Map` compares them by content, Lua can
 * concatenate them, V8 stores one byte per character, and arbitrary bytes are preserved. The
 * server's own messages are ASCII, so they are byte strings too.
 */
export type ByteString = string;

/** Encodes a byte string for a file or a socket. */
export function bytesOf(value: ByteString): Buffer {
  return Buffer.from(value, 'latin1');
}

/**
 * Encodes text, such as a path or a system error message, as a byte string that contains its UTF-8
 * bytes.
 */
export function byteStringOfText(text: string): ByteString {
  return Buffer.from(text, 'utf8').toString('latin1');
}

/**
 * Copies the first `count` bytes of a string. Use this for prefixes that outlive a command, because
 * the result of `slice` would keep the whole string in memory.
 */
export function copyPrefix(value: ByteString, count: number): ByteString {
  return bytesOf(value.slice(0, count)).toString('latin1');
}

/** Returns the string if it has at most `count` bytes, and otherwise a copy of that prefix. */
export function truncate(value: ByteString, count: number): ByteString {
  return value.length <= count ? value : copyPrefix(value, count);
}

const upperByLower = new Map<string, string>();

/**
 * Converts ASCII letters to upper case and leaves bytes above 127 unchanged, unlike `toUpperCase`.
 * Results for short words are cached, because clients keep sending the same option names.
 */
export function asciiUpper(value: ByteString): ByteString {
  const known = upperByLower.get(value);
  if (known !== undefined) return known;
  const upper = isShortAscii(value) ? value.toUpperCase() : withOtherCase(value, 'a');
  if (value.length <= wordBytesMax && upperByLower.size < wordCountMax) {
    upperByLower.set(value, upper);
  }
  return upper;
}

/** Converts ASCII letters to lower case and leaves bytes above 127 unchanged. */
export function asciiLower(value: ByteString): ByteString {
  // `toLowerCase` allocates a string even if nothing changes.
  if (!hasUpperCase(value)) return value;
  return isShortAscii(value) ? value.toLowerCase() : withOtherCase(value, 'A');
}

function hasUpperCase(value: ByteString): boolean {
  for (let at = 0; at < value.length; at += 1) {
    const code = value.charCodeAt(at);
    if (code >= 0x41 && code <= 0x5a) return true;
  }
  return false;
}

function isShortAscii(value: ByteString): boolean {
  if (value.length > shortTextBytes) return false;
  for (let at = 0; at < value.length; at += 1) if (value.charCodeAt(at) > 127) return false;
  return true;
}

/** Inverts the case of the 26 letters starting at `first`. */
function withOtherCase(value: ByteString, first: 'a' | 'A'): ByteString {
  const firstCode = first.charCodeAt(0);
  const bytes = bytesOf(value);
  for (let at = 0; at < bytes.length; at += 1) {
    const code = bytes[at] ?? 0;
    if (code >= firstCode && code < firstCode + 26) bytes[at] = code ^ 0x20;
  }
  return bytes.toString('latin1');
}

const wordBytesMax = 24;
const wordCountMax = 1024;

/**
 * Writes a byte string at offset `start`. The buffer must have enough space. Most strings are
 * short, and for those a loop is faster than `Buffer.write`.
 */
export function writeByteString(bytes: Buffer, start: number, text: ByteString): void {
  if (text.length > shortTextBytes) {
    bytes.write(text, start, 'latin1');
    return;
  }
  for (let at = 0; at < text.length; at += 1) bytes[start + at] = text.charCodeAt(at);
}

const shortTextBytes = 64;
