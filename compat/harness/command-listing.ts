import { hostname } from 'node:os';
import { sha1Hex } from '../../test/harness/request.ts';
import type { RecordedRequest } from './recording-proxy.ts';
import type { Request } from './request-reader.ts';

/*
 * Formats recorded requests as the text of a `commands.txt`. The text changes only if the library
 * sends different commands: random values are replaced with placeholders, and scripts with their
 * SHA-1.
 */

export interface ListingOptions {
  /**
   * Set if the library's threads send commands in a random order while it connects and closes. The
   * first and the last phase then list each command once, in alphabetical order, and later phases
   * omit the commands from the first one. PING is always omitted, because it depends on a timer.
   */
  readonly hasRacingThreads?: boolean;
}

export function listCommands(
  recorded: readonly RecordedRequest[],
  { hasRacingThreads = false }: ListingOptions = {},
): string {
  const names = new RandomNames();
  const lines: string[] = [];
  const phases = [...new Set(recorded.map(({ phase }) => phase))];
  // Connections that sent nothing are not counted.
  const connections = [...new Set(recorded.map(({ connection }) => connection))].sort(ascending);
  const connecting = new Set<string>();
  for (const [at, phase] of phases.entries()) {
    const isUnordered = hasRacingThreads && (at === 0 || at === phases.length - 1);
    lines.push(isUnordered ? `# ${phase}, in no fixed order` : `# ${phase}`);
    for (const [index, connection] of connections.entries()) {
      // Commands from different connections are concurrent, so they are grouped by connection.
      const prefix = connections.length > 1 ? `${index + 1}: ` : '';
      const matching = recorded.filter(
        (one) => one.phase === phase && one.connection === connection,
      );
      const listed = matching
        .map(({ request }) => prefix + listRequest(request, names))
        .filter((line) => !connecting.has(line))
        .filter((line) => !hasRacingThreads || line !== `${prefix}PING`);
      lines.push(...(isUnordered ? [...new Set(listed)].sort() : listed));
      if (isUnordered) for (const line of listed) connecting.add(line);
    }
  }
  return `${lines.join('\n')}\n`;
}

function ascending(left: number, right: number): number {
  return left - right;
}

function listRequest(request: Request, names: RandomNames): string {
  const words = request.map((arg) => arg.toString('latin1'));
  const verb = (words[0] ?? '').toUpperCase();
  const isLoad = verb === 'SCRIPT' && (words[1] ?? '').toUpperCase() === 'LOAD';
  return words
    .map((word, index) => {
      if ((verb.startsWith('EVAL') && index === 1) || (isLoad && index === 2)) {
        return verb.startsWith('EVALSHA') ? word : describeScript(word);
      }
      return listWord(word, names);
    })
    .join(' ');
}

function describeScript(text: string): string {
  const sha1 = sha1Hex(text);
  return `<script ${sha1}, ${text.length} bytes>`;
}

/**
 * The owner formats that lock libraries use: UUID, hex, base64, letters with digits, process ID
 * with hex, JSON, and time with host and UUID.
 */
const randomShapes = [
  /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}/,
  /^[0-9a-f]{32,}$/,
  /^[A-Za-z0-9+/]{43}=$/,
  /^[A-Za-z0-9]{16}([A-Za-z0-9]{4})?$/,
  /^[A-Za-z0-9+/_-]{22}(..)?$/,
  /^\S+_\d+_[0-9a-f]{32}$/,
  /^\{"value":"/,
  /^ADDED:/,
];

function listWord(word: string, names: RandomNames): string {
  if (/[^\x20-\x7e]/.test(word)) {
    return `<${word.length} raw bytes>`;
  }
  if (/^\d{10}\.\d+$/.test(word)) {
    return '<time>';
  }
  if (randomShapes.some((shape) => shape.test(word))) {
    return names.nameOf(word);
  }
  if (/^1\d{12}$/.test(word)) {
    return '<time in ms>';
  }
  // go-redis sends the version of Go.
  const portable = word
    .split(hostname())
    .join('<host>')
    .replace(/\bgo1[\d.]+/, 'go<version>');
  return /^[^\s"]+$/.test(portable) ? portable : JSON.stringify(portable);
}

class RandomNames {
  readonly #names = new Map<string, string>();

  nameOf(value: string): string {
    const known = this.#names.get(value);
    if (known !== undefined) {
      return known;
    }
    const name = `<owner ${this.#names.size + 1}>`;
    this.#names.set(value, name);
    return name;
  }
}
